package store

import "github.com/quorate-db/quorate/store/engine"

// applier dispatches the commands of an Apply call to its parts, which all work on one batch. A part
// uses only parts that are listed above it. A replica reuses its applier from call to call.
type applier struct {
	applyBatch

	records  recordApplier
	requests requestApplier
	locks    lockApplier
	leases   leaseApplier
	txns     txnApplier
	attempts attemptApplier
	shapes   shapeApplier
	sweeps   sweepApplier
}

// connect gives each part the batch, and the parts that it uses.
func (a *applier) connect() {
	b := &a.applyBatch
	a.records.applyBatch = b
	a.requests.applyBatch = b
	a.locks.applyBatch = b
	a.leases = leaseApplier{b, &a.records}
	a.txns = txnApplier{b, &a.records, &a.leases}
	a.attempts = attemptApplier{b, &a.records, &a.requests, &a.locks, &a.txns}
	a.shapes = shapeApplier{b, &a.records, &a.requests, &a.locks, &a.leases}
	a.sweeps = sweepApplier{b, &a.records, &a.requests, &a.locks}
}

// applyBatch is what the parts of an applier share: the state as it becomes, and the engine batch
// that will hold it.
type applyBatch struct {
	eng   engine.Engine
	st    state
	batch engine.Batch
	// indexed: the batch can be read. Needed by commands that walk over ranges.
	indexed bool
	// countLive is Command.CountLive of the command that is being applied.
	countLive bool
	format    uint32 // of the entry that is being applied

	txn   overlay  // of the transaction that is being evaluated
	shape shapeRun // what the run does to ranges

	kbuf, vbuf []byte // scratch of one engine call
}

// setSealed adds a value to the batch after writing its checksum into the room at its start.
func (a *applyBatch) setSealed(key, value []byte) {
	seal(key, value)
	a.batch.Set(key, value)
}

// newest returns a reader that includes the batch's changes if the batch is indexed. Otherwise
// it returns the engine, and the maps contain the difference.
func (a *applyBatch) newest() engine.Reader {
	if a.indexed {
		return a.batch
	}
	return a.eng
}
