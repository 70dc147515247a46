package store

import (
	"fmt"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// revised is what a record of a keyspace has beside the rest. It is zero elsewhere.
type revised struct{ revision, created, writes, lease, leaseTTLMs int64 }

func (r *revised) describe(item *kvpb.Item) *kvpb.Item {
	item.Revision, item.CreateRevision, item.Writes = r.revision, r.created, r.writes
	item.Lease, item.LeaseTtlMs = r.lease, r.leaseTTLMs
	return item
}

// revisions returns zeros for a key that is absent or outside of keyspaces.
func (h *head) revisions() revised {
	if h.revised == nil {
		return revised{}
	}
	return *h.revised
}

// liveBytes returns what a key counts towards the quota.
func (h *head) liveBytes(key []byte) int64 {
	if !h.exists() {
		return 0
	}
	return int64(len(key) + h.valueLen)
}

// revises reports whether the transaction puts or deletes a key of this shard.
func (t *touched) revises() bool {
	return t.dirty && t.elsewhere == nil && t.now.version != t.base.version
}

// makeRevision makes a revision the current one, at version v.
func (a *applyBatch) makeRevision(revision int64, v kv.Version) {
	a.st.ks.revision = revision
	a.setRow(a.st.row(tableRevisions, revision), int64(v))
}

// revise counts the changes of a transaction in a keyspace, before they are written (K2).
func (a *recordApplier) revise(v kv.Version) {
	changed := false
	for _, t := range a.txn.list {
		if t.revises() {
			changed = true
			a.st.ks.liveBytes += t.now.liveBytes(t.key) - t.base.liveBytes(t.key)
			a.st.ks.revision = max(a.st.ks.revision, t.loaded)
		}
	}
	if changed && a.st.isOpen() {
		a.makeRevision(a.st.ks.revision+1, v)
	}
}

func refusalf(reason kvpb.Reason, format string, args ...any) *refusal {
	return &refusal{status: kvpb.Status_STATUS_CONFLICT, reason: reason, detail: fmt.Sprintf(format, args...)}
}

// checkKeyspace returns why the shard is not an open keyspace, or not the one of a name if that is given.
func (s *state) checkKeyspace(name string) *refusal {
	if no := s.checkName(name); no != nil || s.isOpen() {
		return no
	}
	if s.stage() == kvpb.KeyspaceStage_STAGE_DROPPING {
		return refusalf(kvpb.Reason_REASON_NOT_OPEN, "keyspace %q is being dropped", s.desc.Keyspace.Name)
	}
	return refusalf(kvpb.Reason_REASON_NOT_OPEN, "keyspace %q is loading", s.desc.Keyspace.Name)
}

func (s *state) checkName(name string) *refusal {
	switch {
	case name != "" && s.desc.Keyspace.GetName() != name:
		return refusalf(kvpb.Reason_REASON_NO_KEYSPACE, "there is no keyspace %q at these keys", name)
	case !s.isKeyspace():
		return refusalf(kvpb.Reason_REASON_NO_KEYSPACE, "leases and revisions need a keyspace, and the key is in none")
	}
	return nil
}

// readable returns why a revision cannot be read, nil if it can.
func (s *state) readable(revision int64) *refusal {
	switch {
	case revision > s.ks.revision:
		return refusalf(kvpb.Reason_REASON_FUTURE_REVISION, "revision %d is in the future: the keyspace is at %d", revision, s.ks.revision)
	case revision < s.ks.compacted:
		return refusalf(kvpb.Reason_REASON_COMPACTED, "revisions below %d were compacted", s.ks.compacted)
	}
	return nil
}

// rounded is a horizon that keeps a whole revision readable, with what its changes replaced (K4).
type rounded struct {
	horizon  kv.Version
	revision int64    // the least one that stays; 0 = all do
	rows     [][]byte // of the revisions below it
}

// roundHorizon rounds a horizon down to just below the version of a revision. It passes at most limit
// revisions.
func roundHorizon(src iterSource, s *state, horizon kv.Version, limit int) (rounded, error) {
	out := rounded{horizon: horizon}
	if !s.isOpen() {
		return out, nil
	}
	err := eachRow(src, s, tableRevisions, bigEndian(s.ks.oldest), nil, func(key, content []byte) (bool, error) {
		var version int64
		if err := readNumbers(content, &version); err != nil || kv.Version(version) > horizon {
			return false, err
		}
		if out.revision != 0 {
			out.rows = append(out.rows, s.row(tableRevisions, out.revision))
		}
		out.horizon, out.revision = kv.Version(version)-1, numberOf(key, 0)
		return len(out.rows) < limit, nil
	})
	return out, err
}

// raiseHorizon raises the horizon towards a version, and with it a keyspace's compacted revision. With
// passNewest, the horizon may end just above the newest revision instead of just below it.
func (a *sweepApplier) raiseHorizon(to kv.Version, passNewest bool, limit int) (more bool, err error) {
	r, err := roundHorizon(a.newest(), &a.st, to, limit)
	if err != nil {
		return false, err
	}
	for _, key := range r.rows {
		a.batch.Delete(key)
	}
	ks := &a.st.ks
	ks.oldest, ks.compacted = max(ks.oldest, r.revision), max(ks.compacted, r.revision)
	if passNewest && a.st.isOpen() && r.revision == ks.revision {
		made := r.horizon + 1
		r.horizon = min(made+1, a.st.settled())
	}
	a.st.floors.horizon = max(a.st.floors.horizon, r.horizon)
	return len(r.rows) >= limit, nil
}

// oldestReadable returns the least version at which reads are served. In a keyspace whose horizon has passed
// a revision, that is the revision's version: sweeps collect only what was superseded by then.
func (s *state) oldestReadable() kv.Version {
	if s.isOpen() && s.floors.horizon > 0 {
		return max(s.floors.horizon-1, s.floors.collected)
	}
	return s.floors.horizon
}

// resolve checks what a read asks of a keyspace, and sets resp.At for a read at a revision. It reports
// whether it has refused the read.
func (v view) resolve(req *kvpb.ReadRequest, resp *kvpb.ReadResponse) (refused bool, err error) {
	if req.Keyspace == "" && req.AtRevision == 0 && req.Leases == nil {
		return false, nil
	}
	no := v.checkKeyspace(req.Keyspace)
	if no == nil && req.AtRevision != 0 {
		no = v.readable(req.AtRevision)
	}
	if no != nil {
		resp.Status, resp.Reason, resp.Detail = no.status, no.reason, no.detail
		return true, nil
	}
	if req.AtRevision == 0 {
		return false, nil
	}
	var version int64
	err = eachRowOf(sameView{v.it}, v.state, tableRevisions, req.AtRevision, func(_, content []byte) (bool, error) {
		return false, readNumbers(content, &version)
	})
	if resp.At = uint64(version); err == nil && version == 0 {
		err = errChecksum // the state and the rows do not agree
	}
	return false, err
}
