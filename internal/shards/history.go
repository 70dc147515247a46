package shards

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
	"github.com/quorate-db/quorate/store"
)

const (
	// historyShare is the part of its quota that a keyspace may fill with optional history, and the part
	// of a disk's spare space that all keyspaces of a node may fill together.
	historyShare = 4
	// revisionBytes is about what a revision takes beside the keys and values that it has replaced.
	revisionBytes = 128
	// deletionsMax bounds the deleted keys in optional history. Operations on a range step over each of them.
	deletionsMax = 4096
	// newestBytesMin is how much history the newest revision may keep even on a full disk.
	newestBytesMin = 64 << 10
	// The count of deletions reads up to tailsMax pages of tailBytes for each sweep.
	tailsMax  = 32
	tailBytes = 1 << 20
)

// optionalHistory decides how many revisions a keyspace keeps beyond the history that it has to keep.
// They are of use to etcd's clients, which resume a quiet watch from its last event. They stay until a
// client compacts them, or they take too much space, or they hold too many deleted keys.
type optionalHistory struct {
	generation uint64
	counted    uint64  // the version through which deletions are known
	deletions  []int64 // the revisions of the last deletionsMax+1 deleted keys
}

// sweepCommand is Machine.SweepCommand with the optional history added to the policy. spare is the keyspace's
// part of the spare space on the fullest disk of its replicas.
func (h *optionalHistory) sweepCommand(m Machine, nowMs int64, p store.SweepPolicy, spare int64, level kv.Level) (*kvpb.Command, bool) {
	k, has := m.Keyspace()
	if p.History == 0 || k.GetStage() != kvpb.KeyspaceStage_STAGE_OPEN {
		return m.SweepCommand(nowMs, p)
	}
	share, pastDeletions := min(k.QuotaBytes, spare)/historyShare, h.pastDeletions(m, has.CompactedRevision)
	oldest := min(max(has.CompactedRevision+revisionsBeyond(share, has), pastDeletions), has.Revision)
	made := versionOfRevision(m, oldest)
	if made == 0 {
		p.History = 0
		return m.SweepCommand(nowMs, p)
	}
	age := time.Duration(nowMs-made.Millis()-1) * time.Millisecond // sweeps go by milliseconds, and must get past it
	optional := age >= max(p.History, time.Duration(k.HistoryMs)*time.Millisecond)
	if oldest == has.CompactedRevision {
		age += time.Millisecond // later revisions of the same millisecond stay
	}
	p.History = max(p.History, age)
	command, due := m.SweepCommand(nowMs, p)

	// One revision can delete everything, and on a full disk no other may follow it.
	tooLarge := pastDeletions > has.Revision || has.RetainedBytes-has.LiveBytes > max(share, newestBytesMin)
	if level >= kv.Level5 && has.CompactedRevision == has.Revision && optional && tooLarge && readableAt(m, made-1) {
		if command.GetSweep() == nil {
			command, due = &kvpb.Command{Kind: kvpb.CommandKind_COMMAND_SWEEP, Sweep: &kvpb.SweepArgs{}}, true
		}
		command.Sweep.RetainFromVersion, command.Sweep.PassNewest = uint64(made), true
	}
	return command, due
}

// versionOfRevision returns the version that made a revision, 0 if it cannot be read.
func versionOfRevision(m Machine, revision int64) kv.Version {
	return kv.Version(m.Read(&kvpb.ReadRequest{AtRevision: revision}).At)
}

func readableAt(m Machine, v kv.Version) bool {
	return m.Read(&kvpb.ReadRequest{At: uint64(v)}).Status == kvpb.Status_STATUS_OK
}

// pastDeletions returns the first revision from which on at most deletionsMax keys were deleted, 0 if
// that holds for all. It reads each change once, without its value.
func (h *optionalHistory) pastDeletions(m Machine, compacted int64) int64 {
	d := m.Descriptor()
	if h.generation != d.Generation { // it may be another keyspace
		*h = optionalHistory{generation: d.Generation}
	}
	if first := versionOfRevision(m, max(compacted, 1)); first > 0 {
		h.counted = max(h.counted, uint64(first)-1)
	}
	for range tailsMax {
		resp := m.Read(&kvpb.ReadRequest{Tail: &kvpb.Tail{Start: d.Start, After: h.counted, LimitBytes: tailBytes, KeysOnly: true}})
		for _, change := range resp.Changes {
			if change.Deleted {
				h.deletions = append(h.deletions, change.Item.Revision)
			}
		}
		h.deletions = h.deletions[max(len(h.deletions)-deletionsMax-1, 0):]
		h.counted = max(h.counted, resp.Through) // this also skips changes that were collected
		if h.counted >= resp.LastVersion {
			break
		}
	}
	if len(h.deletions) <= deletionsMax {
		return 0
	}
	return h.deletions[0] + 1
}

// revisionsBeyond returns about how many revisions a keyspace has to drop for its history to fit a size.
func revisionsBeyond(share int64, has *kvpb.KeyspaceStatus) int64 {
	revisions := has.Revision - has.CompactedRevision + 1
	size := has.RetainedBytes - has.LiveBytes + revisions*revisionBytes
	if excess := size - share; excess > 0 {
		return excess/max(size/revisions, 1) + 1
	}
	return 0
}
