package kv

// ClientOp is a kind of operation on keys, whatever protocol asked for it. Metrics count by it.
type ClientOp string

// The kinds of operation.
const (
	ClientGet         ClientOp = "get"
	ClientPut         ClientOp = "put"
	ClientDelete      ClientOp = "delete"
	ClientChange      ClientOp = "change" // add, touch
	ClientScan        ClientOp = "scan"
	ClientDeleteRange ClientOp = "delete-range"
	ClientQuery       ClientOp = "query"
	ClientBatch       ClientOp = "batch"
	ClientTxn         ClientOp = "txn"
)
