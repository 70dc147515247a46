package adapter

import (
	"github.com/hashicorp/raft"
)

// The library offers a pipeline one batch of a few entries for each new entry or commit timeout, so a follower with
// a backlog would hardly catch up. The pipeline therefore reads the log itself, and sends all of it in batches that
// suit the link. The library continues after the last entry that it finds in its request when the call returns.

const (
	// entriesPerBatch bounds an append from kv.Level5 on, and entriesPerBatchOld before.
	entriesPerBatch    = 256
	entriesPerBatchOld = 64
	// entryHeaderBytes is about what an entry takes in a message beside its data.
	entryHeaderBytes = 16
)

// lastOf returns the index up to which a follower's log matches if it accepts m.
func lastOf(m *raft.AppendEntriesRequest) uint64 { return m.PrevLogEntry + uint64(len(m.Entries)) }

// endingAt returns entries that stand for a log up to an index. After a call, the library reads only that index.
func endingAt(index uint64) []*raft.Log { return []*raft.Log{{Index: index}} }

// lastIndex returns where the log ends, 0 until the instance has started.
func (t *transport) lastIndex() uint64 {
	if inst := t.owner.Load(); inst != nil {
		return inst.LastIndex()
	}
	return 0
}

// trim drops the entries of m after the one that reaches limit bytes. It returns the size of the others.
func trim(m *raft.AppendEntriesRequest, limit int) (bytes int) {
	for i, entry := range m.Entries {
		if bytes >= limit {
			clear(m.Entries[i:])
			m.Entries = m.Entries[:i]
			break
		}
		bytes += len(entry.Data) + entryHeaderBytes
	}
	return bytes
}

// fill makes m a batch of about limit bytes, as far as the log reaches.
func (t *transport) fill(m *raft.AppendEntriesRequest, limit int) error {
	bytes, last := trim(m, limit), t.lastIndex()
	if bytes >= limit || lastOf(m) >= last {
		return nil
	}
	count := entriesPerBatchOld
	if t.Links.Streams() {
		count = entriesPerBatch
	}
	for bytes < limit && len(m.Entries) < count && lastOf(m) < last {
		entry := new(raft.Log)
		if err := t.Log.GetLog(lastOf(m)+1, entry); err != nil {
			return err
		}
		m.Entries = append(m.Entries, entry)
		bytes += len(entry.Data) + entryHeaderBytes
	}
	m.LeaderCommitIndex = t.owner.Load().CommitIndex()
	// A leader only appends to its log. If it still leads, these are not the entries of a later leader.
	if !t.leads(m.Term) {
		return raft.ErrLeadershipLost
	}
	return nil
}

// sendBacklog sends the log from the start of m, at least to where it ends now. It returns the last index sent.
func (p *pipeline) sendBacklog(m raft.AppendEntriesRequest) (uint64, error) {
	last := p.t.lastIndex()
	trim(&m, p.link.BatchBytes()) // many shards may be waiting
	for {
		if err := p.awaitRoom(); err != nil {
			return 0, err
		}
		if err := p.t.fill(&m, p.link.BatchBytes()); err != nil {
			return 0, err
		}
		p.send(&m)
		if lastOf(&m) >= last || len(m.Entries) == 0 {
			return lastOf(&m), nil
		}
		end := m.Entries[len(m.Entries)-1]
		m.PrevLogEntry, m.PrevLogTerm, m.Entries = end.Index, end.Term, nil
	}
}

// sendCopy sends the state in place of the entries from the start of m, if that is cheaper. It returns the index of
// the state that the follower has installed, or 0 if the entries must be sent.
func (p *pipeline) sendCopy(m *raft.AppendEntriesRequest) uint64 {
	t := p.t
	if p.copyFailed || t.lastIndex() <= lastOf(m) || !t.Replica.CopyIsCheaper(m.PrevLogEntry) {
		return 0
	}
	p.copyFailed = true
	at, data, err := t.Machine.OpenImage()
	if err != nil {
		return 0
	}
	defer data.Close()
	if !t.leads(m.Term) {
		return 0
	}
	s := Snapshot{Term: m.Term, LastIndex: at.Index, LastTerm: at.Term, Data: data}
	if newerTerm, err := t.Replica.SendSnapshot(t.owner.Load(), p.e.To, s); err != nil || newerTerm > 0 {
		return 0
	}
	p.copyFailed = false
	return at.Index
}
