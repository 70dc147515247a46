package raftnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/flow"
)

// tickInterval is the period of the chores that a host does for all replicas.
const tickInterval = time.Second

// entriesInFlight is how many entries of a leader may be on their way at the same time. Each may
// raise the ceiling with a second one, and all must fit Raft's queue: 3 at most. For a distant
// majority, see followDistance.
const entriesInFlight = 2

// Host holds the replicas of one node. Its methods may be called from any
// goroutine, Close once.
type Host struct {
	opts   Options
	log    *slog.Logger
	prober *prober
	shared sharedByInstances
	clocks clocks
	stages *semaphore.Weighted // snapshots that are being received
	marks  *marks
	disk   diskSpeed
	logs   *logBudget

	ctx    context.Context // ends when the host closes
	cancel context.CancelFunc
	wg     sync.WaitGroup // the host's own goroutines

	changes changeLock
	leaving atomic.Bool // HandOver was called
	doubt   hostDoubt

	mu       sync.Mutex
	closing  bool
	replicas replicaSet
	timers   map[*time.Timer]struct{} // elections that are about to be started
	// incomplete has the replicas that have a record, and that Create could not start.
	incomplete map[kv.ServerID]bool
}

// sharedByInstances is what the instances of a host's replicas have in common.
type sharedByInstances struct {
	gather    *adapter.Gatherer
	beats     *adapter.Beats
	links     *flow.Links
	repeats   task.Repeats
	elections elections
	stopped   chan struct{} // closed when the instances need no more heartbeats
}

// Open starts every replica that has a record, and registers the mesh's handlers. A replica
// with a damaged state or log does not stop the others: its status has a Failure.
func Open(ctx context.Context, opts Options) (*Host, error) {
	opts.setDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	h := &Host{
		opts:     opts,
		log:      opts.Logger.With("node", opts.Node.String()),
		prober:   &prober{mesh: opts.Mesh, timeout: opts.Timing.Heartbeat / 2, vouched: opts.Vouched, peers: map[kv.NodeID]*probeQueue{}},
		clocks:   clocks{samples: map[kv.NodeID]clockSample{}},
		stages:   semaphore.NewWeighted(stagesMax),
		changes:  changeLock{slots: semaphore.NewWeighted(createsMax), shards: map[kv.ShardID]bool{}},
		logs:     newLogBudget(opts.LogBudget),
		replicas: replicaSet{byShard: map[kv.ShardID]*Replica{}}, incomplete: map[kv.ServerID]bool{},
		timers: map[*time.Timer]struct{}{},
	}
	h.shared.elections.timeout, h.shared.stopped = opts.Timing.Election, make(chan struct{})
	h.shared.gather = adapter.NewGatherer(opts.Mesh, opts.Timing.Heartbeat/2)
	h.shared.beats = adapter.NewBeats(opts.Mesh, opts.Timing.Heartbeat, h.lateness, opts.Scale.MaySleep)
	h.shared.links = flow.NewLinks(flow.Options{
		Mesh: opts.Mesh, Target: opts.Timing.Heartbeat / 10, Timeout: opts.Timing.Append,
		Lateness: h.lateness, Streams: opts.Scale.Resume.Streams,
	})
	h.ctx, h.cancel = context.WithCancel(context.Background())
	records, err := opts.Logs.Records()
	if err != nil {
		return nil, fmt.Errorf("raftnode: read the records: %w", err)
	}
	h.handle()
	h.marks = openMarks(opts.FS, opts.Dir, h.log, opts.Node)
	plantHost(h)
	if records, err = h.destroyAgain(records); err != nil {
		return nil, fmt.Errorf("raftnode: %w", err)
	}
	if err := h.cleanSnapshots(records); err != nil {
		return nil, fmt.Errorf("raftnode: %w", err)
	}
	h.wg.Go(func() { h.marks.run(h.ctx) })
	h.wg.Go(h.keepBeating)
	opened, err := h.openAll(records)
	for _, r := range opened {
		err = errors.Join(err, h.launch(r))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("raftnode: %w", err), h.Close(ctx))
	}
	h.wg.Add(1)
	go h.run()
	h.wg.Go(h.watchDisk)
	h.wg.Go(h.keepLogs)
	return h, nil
}

// cleanSnapshots removes the snapshots of replicas that were destroyed, should a
// crash have left some.
func (h *Host) cleanSnapshots(records []StoredRecord) error {
	dir := h.opts.FS.PathJoin(h.opts.Dir, "snapshots")
	if err := h.opts.FS.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	left, err := h.opts.FS.List(dir)
	if err != nil {
		return err
	}
	for _, name := range left {
		live := slices.ContainsFunc(records, func(r StoredRecord) bool {
			return !r.Tombstone && h.opts.FS.PathBase(h.filesOf(r.ID).dir) == name
		})
		if !live {
			err = errors.Join(err, h.opts.FS.RemoveAll(h.opts.FS.PathJoin(dir, name)))
		}
	}
	return err
}

func (h *Host) filesOf(id kv.ServerID) *snapshotFiles {
	dir := h.opts.FS.PathJoin(h.opts.Dir, "snapshots", fmt.Sprintf("%s-%d", id.Shard, id.Incarnation))
	return &snapshotFiles{fs: h.opts.FS, dir: dir}
}

// openAll opens the parts of all replicas. None runs yet: an entry that one applies may need
// the state of another to be open.
func (h *Host) openAll(records []StoredRecord) ([]*Replica, error) {
	var opened []*Replica
	for _, stored := range records {
		if stored.Tombstone {
			continue
		}
		record, err := decodeRecord(stored.ID, stored.Data)
		var r *Replica
		if err == nil {
			r, err = h.openReplica(record)
		}
		if err != nil {
			for _, r := range opened {
				err = errors.Join(err, r.store.close())
			}
			return nil, err
		}
		opened = append(opened, r)
	}
	return opened, nil
}

// start opens and runs a new replica.
func (h *Host) start(record Record) error {
	r, err := h.openReplica(record)
	if err != nil {
		return err
	}
	if record.Kind == Durable && r.machine.Applied().Index > 0 {
		// A split may have made the state a moment ago. The log that follows must not be on disk
		// before it.
		if err := flushNewState(r.machine); err != nil {
			return errors.Join(fmt.Errorf("write the state of %s to disk: %w", record.ID, err), r.store.close())
		}
	}
	r.yieldUntil = time.Now().Add(h.yieldTime(record))
	return h.launch(r)
}

// openReplica opens a replica's parts.
func (h *Host) openReplica(record Record) (*Replica, error) {
	machine, err := h.opts.Machine(record)
	if err != nil {
		return nil, fmt.Errorf("open the state of %s: %w", record.ID, err)
	}
	store, err := h.openLog(record)
	if err != nil {
		return nil, fmt.Errorf("open the log of %s: %w", record.ID, err)
	}
	r := h.newReplica(record, machine, store)
	if record.Kind == InMemory {
		err := r.files.open()
		if err == nil && machine.Applied().Index == 0 {
			err = r.files.restore(machine, func(index uint64, err error) {
				r.log.Error("a snapshot cannot be used", "index", index, "err", err)
			})
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("restore %s: %w", record.ID, err), store.Close())
		}
	}
	// The state was just read from disk, or start writes it there.
	r.snaps.flushed = machine.Applied()
	return r, nil
}

// launch lets the supervisor of an opened replica start Raft.
func (h *Host) launch(r *Replica) error {
	empty := r.machine.Applied().Index == 0
	h.mu.Lock()
	if h.closing {
		h.mu.Unlock()
		return errors.Join(errHostClosing(h.opts.Node), r.store.close())
	}
	h.replicas.byShard[r.id.Shard], h.replicas.sorted = r, nil
	h.doubtLateLocked(r, empty)
	h.mu.Unlock()
	go r.supervise()
	return nil
}

func (h *Host) newReplica(record Record, machine StateMachine, store LogStore) *Replica {
	r := &Replica{
		id:      record.ID,
		record:  record,
		host:    h,
		log:     h.log.With("shard", record.ID.Shard.String()),
		machine: machine,
		files:   h.filesOf(record.ID),
	}
	r.store = newLogStore(r, store)
	r.snaps = &snapshots{r: r, streams: map[*imageStream]bool{}}
	r.proposer.queue.wake = make(chan struct{}, 1)
	r.proposer.turn = make(chan struct{}, 1)
	r.reader.r, r.proposer.r, r.repair.r = r, r, r
	r.transfers.change = semaphore.NewWeighted(createsMax)
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	r.supervisorDone = make(chan struct{})
	r.ended = make(chan struct{})
	r.roleChanged = make(chan struct{}, 1)
	r.jobs = make(chan func(), supervisorJobsMax)
	return r
}

func errHostClosing(node kv.NodeID) *kv.Error {
	return kv.Errorf(kv.CodeDraining, kv.OutcomeNotApplied, "node %s is shutting down", node)
}

// Close hands over leadership where possible, stops every replica, and waits. On error,
// something did not end before ctx did, and the logs must not be closed.
func (h *Host) Close(ctx context.Context) error {
	h.mu.Lock()
	h.closing = true
	for t := range h.timers {
		t.Stop()
	}
	h.mu.Unlock()
	h.cancel()
	stop := sync.OnceFunc(func() { close(h.shared.stopped) })
	defer stop()
	// Acquire fails if ctx has ended, but the replicas must be told to stop even then.
	if !h.changes.slots.TryAcquire(createsMax) && h.changes.slots.Acquire(ctx, createsMax) != nil { // a Create or Destroy is under way
		return fmt.Errorf("close node %s: %w", h.opts.Node, context.Cause(ctx))
	}
	defer h.changes.slots.Release(createsMax)
	h.HandOver(ctx)
	all := h.Replicas()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, r := range all {
		wg.Go(func() { errs[i] = r.close(ctx) })
	}
	wg.Wait()
	h.shared.gather.Close()
	stop()
	h.wg.Wait()
	h.marks.save()
	return errors.Join(errs...)
}

// HandOver moves leadership away from this node, so that its shards go on without
// waiting for an election. From now on, this node
// refuses leadership that others hand to it.
func (h *Host) HandOver(ctx context.Context) {
	h.leaving.Store(true)
	var transfers errgroup.Group
	transfers.SetLimit(electionsMax)
	for _, r := range h.Replicas() {
		if _, _, leads := r.leading(); !leads || voters(r.members()) < 2 {
			continue
		}
		transfers.Go(func() error {
			if err := r.Transfer(ctx, kv.ServerID{}); err != nil {
				r.logSeldom("could not hand leadership over", "err", err)
			}
			return nil
		})
	}
	_ = transfers.Wait() // no errors
}

// run reads the clocks of peers and starts repairs until the host closes.
func (h *Host) run() {
	defer h.wg.Done()
	for range task.Every(h.ctx, tickInterval) {
		h.askClocks(h.Replicas()...)
		for _, r := range h.Replicas() {
			r.Repair()
		}
	}
}
