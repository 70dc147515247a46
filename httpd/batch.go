package httpd

import (
	"bytes"
	"net/http"
	"strconv"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// batchOp is one operation of a batch with its transaction in one allocation.
type batchOp struct {
	txn kvpb.Txn
	ops [1]*kvpb.Op
}

func (r *opsReader) batchOp() *kvpb.Txn {
	op, guards := r.op()
	b := &batchOp{ops: [1]*kvpb.Op{op}}
	b.txn.Then, b.txn.Guards = b.ops[:], guards
	return &b.txn
}

// parseBatch reads the body of POST /v1/batch. Only JSON can have atomic.
func parseBatch(body []byte, ndjson bool) (txns []*kvpb.Txn, atomic bool, err error) {
	_, schema := opSchemas()
	r := &opsReader{schema: &schema}
	if !ndjson {
		r.data = body
		r.object(fields{"ops", "atomic"}, func(i int) {
			if i == 1 {
				atomic = r.boolean()
				return
			}
			r.array(kv.OpsMax, func(int) { txns = append(txns, r.batchOp()) })
		})
		if err := r.end(); err != nil {
			return nil, false, err
		}
	}
	for line := 0; ndjson && len(body) > 0; line++ {
		var text []byte
		text, body, _ = bytes.Cut(body, []byte{'\n'})
		if len(bytes.Trim(text, " \t\r")) == 0 {
			continue // blank lines are allowed, also at the end
		}
		r.data, r.pos = text, 0
		r.path = append(r.path[:0], step{name: "line"}, step{index: line})
		if len(txns) == kv.OpsMax {
			r.tooMany(kv.OpsMax)
			return nil, false, r.err
		}
		txns = append(txns, r.batchOp())
		if err := r.end(); err != nil {
			return nil, false, err
		}
	}
	if len(txns) == 0 {
		return nil, false, invalid("the batch is empty")
	}
	return txns, atomic, nil
}

// applyTogether is Batch, but applies all operations in one transaction, or returns an error.
func (x *exchange) applyTogether(txns []*kvpb.Txn, options gateway.Write) ([]kv.BatchResult, error) {
	all := &kvpb.Txn{}
	var opOf []int // of each guard
	for i, txn := range txns {
		all.Then = append(all.Then, txn.Then...)
		all.Guards = append(all.Guards, txn.Guards...)
		for range txn.Guards {
			opOf = append(opOf, i)
		}
	}
	written, err := x.gate.Txn(all, options)
	if err != nil {
		return nil, err
	}
	if p := conditionFailed(written.Result, written.Served.Shard); p != nil {
		p.op, p.guard = opOf[p.guard-1]+1, 0
		p.err.Detail = "ops[" + strconv.Itoa(p.op-1) + "]: " + p.err.Detail
		return nil, p
	}
	results := make([]kv.BatchResult, len(written.Result.Ops))
	for i, op := range written.Result.Ops {
		results[i].Written = written
		results[i].Written.Result = &kvpb.TxnResult{Version: written.Result.Version, Ops: []*kvpb.OpResult{op}}
	}
	return results, nil
}

// runBatch serves POST /v1/batch: each operation has its own outcome, and the response is 200
// however many of them failed. An atomic batch succeeds or fails as a whole.
func runBatch(x *exchange) error {
	if err := x.query.done(); err != nil {
		return err
	}
	body, ndjson, err := x.jsonBody(true)
	if err != nil {
		return err
	}
	preferred := formatJSON
	if ndjson {
		preferred = formatNDJSON
	}
	f, err := x.accept(preferred, true)
	if err != nil {
		return err
	}
	txns, atomic, err := parseBatch(body, ndjson)
	if err != nil {
		return err
	}
	options, err := x.writeOptions(body)
	if err != nil {
		return err
	}
	apply := x.gate.Batch
	if atomic {
		apply = x.applyTogether
	}
	results, err := apply(txns, options)
	if err != nil {
		return err
	}
	if len(results) != len(txns) {
		return kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "a batch of %d operations was answered with %d results", len(txns), len(results))
	}
	served := make([]kv.Served, 0, len(results))
	for i := range results {
		if results[i].Err == nil {
			served = append(served, results[i].Written.Served)
		}
	}
	x.servedBy(served, "")
	b := x.buf[:0]
	if f == formatJSON {
		b = append(b, `{"results":[`...)
	}
	for i := range results {
		if i > 0 && f == formatJSON {
			b = append(b, ',')
		}
		b = appendBatchResult(b, txns[i].Then[0], &results[i])
		if f == formatNDJSON {
			b = append(b, '\n')
		}
	}
	if f == formatJSON {
		x.buf = append(b, ']', '}')
		x.replyJSON(x.buf)
		return nil
	}
	x.buf = b
	h := x.w.Header()
	h["Content-Type"] = headerNDJSON
	h["Cache-Control"] = headerNoStore
	h["X-Content-Type-Options"] = headerNoSniff
	h["Content-Length"] = []string{strconv.Itoa(len(b))}
	x.WriteHeader(http.StatusOK)
	x.writeBody(b)
	return nil
}

// appendBatchResult appends an operation's status and what it did, or the
// members of its problem.
func appendBatchResult(b []byte, op *kvpb.Op, r *kv.BatchResult) []byte {
	b = append(b, `{"status":`...)
	var p *problem
	if r.Err != nil {
		p = asProblem(r.Err, false)
	} else if p = conditionFailed(r.Written.Result, r.Written.Served.Shard); p == nil && len(r.Written.Result.Ops) != 1 {
		p = asProblem(kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "an operation was answered with %d results", len(r.Written.Result.Ops)), false)
	} else if p == nil && op.Kind == kvpb.OpKind_OP_TOUCH && !r.Written.Result.Ops[0].Found {
		p = notTouched(r.Written.Served.Shard)
	}
	if p != nil {
		b = strconv.AppendInt(b, int64(p.statusCode()), 10)
		return append(p.appendMembers(b), '}')
	}
	res := r.Written.Result.Ops[0]
	b = strconv.AppendInt(b, int64(opStatus(op, res)), 10)
	if v := r.Written.Result.Version; v != 0 && op.Kind != kvpb.OpKind_OP_TOUCH { // a touched key keeps its own
		b = appendVersion(b, "version", v)
	}
	b = append(b, ',')
	b = appendOpResult(b, op, res)
	if r.Written.Replayed {
		b = append(b, `,"replayed":true`...)
	}
	return append(b, '}')
}

// opStatus returns the status that an operation would have had alone.
func opStatus(op *kvpb.Op, res *kvpb.OpResult) int {
	switch {
	case op.Kind == kvpb.OpKind_OP_ADD:
		return http.StatusOK
	case op.Kind == kvpb.OpKind_OP_PUT && !res.Found:
		return http.StatusCreated
	default:
		return http.StatusNoContent
	}
}
