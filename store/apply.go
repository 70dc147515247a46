package store

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/internal/invariants"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Apply implements raftnode.StateMachine. In addition, it rejects entries whose stamp is not
// acceptable (S2); they only advance the applied index. After an error, the replica applies
// nothing more; if the error is damage, until an image is installed.
func (r *Replica) Apply(entries []kv.Entry) ([]kv.EntryResult, error) {
	results, events, err := r.applyPinned(entries)
	if r.db.onShape != nil {
		for _, e := range events {
			r.db.onShape(e)
		}
	}
	return results, err
}

func (r *Replica) apply(entries []kv.Entry) (results []kv.EntryResult, events []ShapeEvent, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed != nil {
		return nil, nil, asError(kv.OutcomeUnknown, "apply", r.failed)
	}
	results = make([]kv.EntryResult, len(entries))
	commands, needIndex := decodeCommands(entries)
	for from := 0; from < len(entries); {
		to := from + runLength(commands[from:])
		run := applyRun{entries: entries[from:to], commands: commands[from:to], results: results[from:to], indexed: needIndex}
		more, err := r.applyLocked(run)
		events = append(events, more...)
		if err != nil {
			if !errors.Is(err, ErrClosed) {
				r.failed = err
				r.noteDamage(err)
				r.log.Error("apply failed", "error", err)
			}
			return nil, events, asError(kv.OutcomeUnknown, "apply", err)
		}
		from = to
	}
	return results, events, nil
}

// applyRun is a run of entries that are applied in one batch. Only the last one may
// change the shard's range.
type applyRun struct {
	entries  []kv.Entry
	commands [][]decodedCommand
	results  []kv.EntryResult
	indexed  bool
}

// runLength returns the length of the run at the start of the entries.
func runLength(commands [][]decodedCommand) int {
	for i := range commands {
		if shapeCommand(commands[i]) != nil {
			return i + 1
		}
	}
	return len(commands)
}

// shapeCommand returns the first change of a range among an entry's commands, nil if there is
// none.
func shapeCommand(commands []decodedCommand) *kvpb.Command {
	for _, c := range commands {
		if c.bad == "" && isShape(c.cmd.Kind) {
			return c.cmd
		}
	}
	return nil
}

// applyLocked applies a run. The neighbour that it may absorb is locked before the
// engine is entered, by the order of locks.
func (r *Replica) applyLocked(run applyRun) (events []ShapeEvent, err error) {
	for {
		right := r.lockRight(shapeCommand(run.commands[len(run.commands)-1]))
		events, err = r.applyInside(run, right)
		if right != nil {
			right.mu.Unlock()
		}
		if !errors.Is(err, errRightOpened) {
			return events, err
		}
	}
}

func (r *Replica) applyInside(run applyRun, right *Replica) ([]ShapeEvent, error) {
	if err := r.db.enter(); err != nil {
		return nil, err
	}
	defer r.db.leave()
	return r.applyOnce(run, right)
}

func (r *Replica) applyOnce(run applyRun, right *Replica) (events []ShapeEvent, err error) {
	a := &r.applier
	if err := a.begin(r.db, r.current.Load(), run.indexed); err != nil {
		return nil, err
	}
	a.shape = shapeRun{db: r.db, right: right}
	defer func() {
		if cerr := a.end(); err == nil {
			err = cerr
		}
	}()
	moved := false
	for i := range run.entries {
		e := &run.entries[i]
		if e.Index <= a.st.applied.Index {
			continue
		}
		if run.results[i], err = a.entry(e, run.commands[i]); err != nil {
			a.abandon()
			return nil, fmt.Errorf("entry %d: %w", e.Index, err)
		}
		moved = true
	}
	if !moved {
		return nil, nil
	}
	if invariants.Enabled {
		assertStep(r.current.Load(), &a.st)
	}
	key := stateKey(r.shard)
	a.vbuf = sealedState(a.vbuf, key, &a.st)
	a.batch.Set(key, a.vbuf)
	st := a.st
	if err = r.publish(a.batch, &st); err == nil {
		a.records.rememberHeads()
	}
	r.settleShape(&a.shape, &st, err)
	return a.shape.events, err
}

// decodedCommand is a command, or the reason why it cannot be applied.
type decodedCommand struct {
	cmd     *kvpb.Command
	bad     string // it is malformed
	unknown string // the part of it that only a newer release knows; bad is then set too
}

// decodeCommand decodes and checks one command. walks reports whether it walks over
// ranges.
func decodeCommand(c kv.EntryCommand) (d decodedCommand, walks bool) {
	d.cmd = &kvpb.Command{}
	if err := proto.Unmarshal(c.Data, d.cmd); err != nil {
		d.bad = "the command cannot be decoded"
		return d, false
	}
	if kv.HasUnknownFields(d.cmd) {
		d.bad, d.unknown = "unknown fields", "a command with unknown fields"
		return d, false
	}
	if d.bad, walks = checkCommand(d.cmd, c.Versions); d.bad != "" {
		d.unknown = unknownPart(d.cmd)
	}
	return d, walks
}

// decodeCommands decodes and checks all commands of the entries. needIndex reports whether some
// of them must iterate over changes of earlier ones.
func decodeCommands(entries []kv.Entry) (commands [][]decodedCommand, needIndex bool) {
	commands = make([][]decodedCommand, len(entries))
	for i := range entries {
		if len(entries[i].Commands) == 0 {
			continue
		}
		commands[i] = make([]decodedCommand, len(entries[i].Commands))
		for j, c := range entries[i].Commands {
			var walks bool
			commands[i][j], walks = decodeCommand(c)
			needIndex = needIndex || walks
		}
	}
	return commands, needIndex
}

func (a *applier) begin(db *DB, st *state, indexed bool) error {
	a.connect()
	if !a.requests.known.attached {
		if err := a.requests.known.attach(db.eng, st.homes); err != nil {
			return err
		}
	}
	indexed = indexed || st.isKeyspace() // its rows are read from the batch
	a.eng, a.records.cache = db.eng, db.heads
	a.st = *st
	a.st.homes = slices.Clone(st.homes) // their figures change
	a.batch, a.indexed = a.eng.NewBatch(indexed), indexed
	if a.records.heads == nil {
		a.records.heads = map[string]*keptHead{}
	}
	if a.requests.recent == nil {
		a.requests.recent = map[requestID]*request{}
	}
	return nil
}

// rememberHeads passes on what a batch that is published has made of the keys.
func (a *recordApplier) rememberHeads() {
	for _, h := range a.heads {
		a.cache.put(h.place, &h.head)
	}
}

// headsRoom bounds the map of heads that is used again: clearing it takes as long as it once was large.
const headsRoom = 1024

func (a *applier) end() error {
	if len(a.records.heads) > headsRoom {
		a.records.heads = nil
	}
	clear(a.records.heads)
	if a.shape.absorbed != 0 {
		a.requests.known.attached = false
	}
	clear(a.requests.recent)
	a.requests.known.forget(a.st.floors.requestFrom)
	a.txn.reset()
	a.records.arena.reset()
	if cap(a.vbuf) > arenaChunkBytes {
		a.vbuf = nil
	}
	err := a.batch.Close()
	a.batch = nil
	return errors.Join(err, a.records.closeIter())
}

// closeIter closes the iterator over the engine: what it shows is not enough any
// more.
func (a *recordApplier) closeIter() error {
	if a.it == nil {
		return nil
	}
	err := a.it.Close()
	a.it = nil
	return err
}

// abandon drops what a run that is not committed has left.
func (a *applier) abandon() {
	a.locks.index = nil
	if a.shape.locked {
		a.shape.db.mu.Unlock()
		a.shape.locked = false
	}
}

// entry applies one entry whose index is above the applied one.
func (a *applier) entry(e *kv.Entry, commands []decodedCommand) (kv.EntryResult, error) {
	st := &a.st
	st.applied.Index, st.applied.Term = e.Index, e.Term
	if e.Config != nil {
		st.applied.Config = append([]byte(nil), e.Config...)
		st.applied.ConfigIndex = e.Index
		return kv.EntryResult{}, nil
	}
	if e.Format > kv.EntryFormatPlain {
		st.firstLevel = false
	}
	if e.Stale() {
		return kv.EntryResult{Rejected: true}, nil
	}
	if len(e.Commands) == 0 {
		a.startTerm(e)
		return kv.EntryResult{}, nil
	}
	last, ok := lastVersion(e)
	stale := e.Stamp.Version <= st.applied.LastVersion
	if !ok || stale || last > st.applied.Ceiling {
		return kv.EntryResult{Rejected: true}, nil
	}
	st.applied.NowMs = max(st.applied.NowMs, e.Stamp.NowMs)
	out := kv.EntryResult{Results: make([][]byte, len(commands))}
	version := e.Stamp.Version
	a.shape.seen, a.format = false, e.Format
	for i, c := range commands {
		encoded, err := a.command(c, version)
		if err != nil {
			return kv.EntryResult{}, err
		}
		out.Results[i] = encoded
		version += kv.Version(e.Commands[i].Versions)
		st.applied.LastVersion = max(st.applied.LastVersion, version-1)
	}
	st.applied.Ceiling = max(st.applied.Ceiling, e.Stamp.Ceiling)
	return out, nil
}

// startTerm applies the first entry of a leader's term: it starts above
// everything that an earlier leader may have used (protocols.md rule 13: versions stay below a ceiling).
func (a *applier) startTerm(e *kv.Entry) {
	ap := &a.st.applied
	ap.LastVersion = max(ap.LastVersion, ap.Ceiling)
	step := kv.VersionAt(1)
	if ap.Ceiling > math.MaxUint64-step {
		step = math.MaxUint64 - ap.Ceiling
	}
	ap.Ceiling = max(ap.Ceiling+step, e.Stamp.Ceiling)
	ap.NowMs = max(ap.NowMs, e.Stamp.NowMs)
}

// lastVersion returns the last version that an entry's commands use; ok is false if it would
// overflow.
func lastVersion(e *kv.Entry) (last kv.Version, ok bool) {
	if e.Stamp.Version == 0 {
		return 0, false
	}
	last = e.Stamp.Version - 1
	for _, c := range e.Commands {
		if uint64(last) > math.MaxUint64-uint64(c.Versions) {
			return 0, false
		}
		last += kv.Version(c.Versions)
	}
	return last, true
}

// command applies one command, beginning with the given version, and returns its encoded
// result.
func (a *applier) command(c decodedCommand, version kv.Version) ([]byte, error) {
	if c.unknown != "" {
		return nil, kv.NewerRelease(c.unknown)
	}
	if c.bad != "" {
		return encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_BAD_COMMAND, Detail: c.bad})
	}
	if version <= a.st.applied.LastVersion && a.shape.absorbed != 0 {
		// An ABSORB before it in the entry has brought later versions (S2).
		return encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_REJECTED, Detail: "its version is not above the shard's last one"})
	}
	a.countLive = c.cmd.CountLive
	if isShape(c.cmd.Kind) {
		res, err := a.shapes.changeShape(c.cmd, version)
		return encodeOr(res, err)
	}
	if a.st.frozen.index != 0 {
		return encodeResult(&kvpb.Result{Status: kvpb.Status_STATUS_FROZEN, Detail: frozenDetail})
	}
	if c.cmd.Kind == kvpb.CommandKind_COMMAND_SWEEP {
		res, err := a.sweeps.sweep(c.cmd.Sweep, version)
		if a.st.firstLevel {
			a.st.assumeCollected()
		}
		return encodeOr(res, err)
	}
	if isAttempt(c.cmd.Kind) {
		return a.attempts.attempt(c.cmd, version)
	}
	if len(c.cmd.Ordinals) > 0 {
		return a.part(c.cmd, version)
	}
	if c.cmd.Request != nil {
		if encoded, done, err := a.requests.remembered(c.cmd.Request); done || err != nil {
			return encoded, err
		}
	}
	if !a.ownsAll(c.cmd) {
		return encodeResult(a.wrongShard())
	}
	if lock, err := a.locks.lockedFor(c.cmd.Txns); lock != nil || err != nil {
		return encodeOr(lockedResult(lock), err)
	}
	res := &kvpb.Result{Status: kvpb.Status_STATUS_OK, Txns: make([]*kvpb.TxnResult, len(c.cmd.Txns))}
	budget := newBudget()
	for i, t := range c.cmd.Txns {
		var err error
		if res.Txns[i], err = a.txns.transaction(t, version+kv.Version(i), &budget); err != nil {
			return nil, err
		}
	}
	encoded, err := encodeResult(res)
	if err == nil {
		a.requests.rememberResult(c.cmd.Request, res.Txns[0], encoded)
	}
	return encoded, err
}

// wrongShard answers a command that names what the shard does not own.
func (a *applyBatch) wrongShard() *kvpb.Result {
	return &kvpb.Result{Status: kvpb.Status_STATUS_WRONG_SHARD, Descriptor_: a.st.desc, Sibling: a.st.sibling}
}

func encodeResult(res *kvpb.Result) ([]byte, error) {
	return proto.MarshalOptions{Deterministic: true}.Marshal(res)
}

func encodeOr(res *kvpb.Result, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return encodeResult(res)
}
