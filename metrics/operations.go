package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate-db/quorate/kv"
)

// Operation describes an operation on keys that has ended, whatever protocol asked for it. It has the
// fields of the gateway's Operation, in their order.
type Operation struct {
	Op       kv.ClientOp
	Code     kv.Code    // of the error, "" for a success
	Outcome  kv.Outcome // of the error
	Duration time.Duration
	Waited   bool // for a key to change, so its duration does not show how fast the node is
}

// operation holds the children of one kind of operation.
type operation struct {
	seconds                                  prometheus.Observer
	read                                     bool
	ok, failed, applied, notApplied, unknown prometheus.Counter // ok and failed for reads, the others for writes
}

// operations holds the children of every kind of operation. The map never changes.
type operations struct{ byKind map[kv.ClientOp]*operation }

func newOperations(r maker) *operations {
	seconds := r.histogram("quorate_operation_seconds", "Time of operations on keys, with any result, except those that waited for a key to change.", requestBuckets(), "op")
	results := r.counter("quorate_operations_total", "Operations on keys: reads are ok or failed, writes applied, not-applied or unknown.", "op", "result")
	all := map[kv.ClientOp]*operation{}
	for _, kind := range []kv.ClientOp{
		kv.ClientGet, kv.ClientPut, kv.ClientDelete, kv.ClientChange, kv.ClientScan, kv.ClientDeleteRange,
		kv.ClientQuery, kv.ClientBatch, kv.ClientTxn,
	} {
		op := &operation{seconds: seconds.WithLabelValues(string(kind)), read: kind == kv.ClientGet || kind == kv.ClientScan || kind == kv.ClientQuery}
		count := func(result string) prometheus.Counter { return results.WithLabelValues(string(kind), result) }
		if op.read {
			op.ok, op.failed = count("ok"), count("failed")
		} else {
			op.applied, op.notApplied, op.unknown = count("applied"), count("not-applied"), count("unknown")
		}
		all[kind] = op
	}
	return &operations{all}
}

// Operation counts an operation on keys. It ignores unknown kinds.
func (m *Metrics) Operation(o Operation) {
	op := m.operations.byKind[o.Op]
	if op == nil {
		return
	}
	if !o.Waited {
		op.seconds.Observe(o.Duration.Seconds())
	}
	op.result(o.Code, o.Outcome).Inc()
}

// result returns the counter for the result of an operation. A read of a missing key succeeds.
func (o *operation) result(code kv.Code, outcome kv.Outcome) prometheus.Counter {
	switch {
	case o.read && (code == "" || code == kv.CodeNotFound):
		return o.ok
	case o.read:
		return o.failed
	case code == "" || outcome == kv.OutcomeApplied:
		return o.applied
	case outcome == kv.OutcomeUnknown:
		return o.unknown
	default:
		return o.notApplied
	}
}
