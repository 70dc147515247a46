package store

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Read answers gets, a scan, a tail and a digest from one consistent view (S4). It
// never fails without a status: damage is STATUS_CORRUPT, a replica that is gone
// is STATUS_NOT_READY. The caller owns the answer but must not change its
// descriptor.
func (r *Replica) Read(req *kvpb.ReadRequest) *kvpb.ReadResponse {
	if err := r.db.enter(); err != nil {
		return failedRead(err)
	}
	defer r.db.leave()
	if r.damage.Load() == &errDiffers {
		return failedRead(errDiffers)
	}
	counted := r.counted.Load() // first, so that it is not newer than the view
	v, err := r.view()
	if err != nil {
		return r.corruptRead(err)
	}
	ranged, steps := req.Scan != nil || req.Count != nil, 0
	if ranged {
		steps = stepsOf(v.it)
	}
	resp, err := v.read(req)
	if err == nil && req.Count != nil && resp.Status == kvpb.Status_STATUS_OK {
		err = r.count(v, counted, req, resp)
	}
	if err == nil && ranged {
		if skipped := int64(stepsOf(v.it)-steps-2*len(resp.Items)) - 2*resp.Count; skipped >= sparseStepsMin {
			resp.Skipped = skipped
		}
	}
	if err := closeWith(v.it, err); err != nil {
		return r.corruptRead(err)
	}
	return resp
}

func (r *Replica) corruptRead(err error) *kvpb.ReadResponse {
	if !errors.Is(err, ErrClosed) {
		r.log.Error("read failed", "error", err)
		r.noteDamage(err)
	}
	return failedRead(err)
}

func failedRead(err error) *kvpb.ReadResponse {
	status := kvpb.Status_STATUS_CORRUPT
	if errors.Is(err, ErrClosed) {
		status = kvpb.Status_STATUS_NOT_READY
	}
	return &kvpb.ReadResponse{Status: status, Detail: err.Error()}
}

// read answers a request from the view. An error means that stored data could
// not be read.
func (v view) read(req *kvpb.ReadRequest) (*kvpb.ReadResponse, error) {
	resp := &kvpb.ReadResponse{
		Status:       kvpb.Status_STATUS_OK,
		Descriptor_:  v.desc,
		AppliedIndex: v.applied.Index,
		LastVersion:  uint64(v.settled()),
		Locked:       uint64(v.locked),
		NowMs:        v.applied.NowMs,
		Keyspace:     v.keyspaceStatus(),
		View:         uint64(max(v.applied.LastVersion, 1)), // a new shard has no version yet, and 0 means no view
	}
	at := kv.Version(req.At)
	if at == 0 {
		at = versionMax
	}
	if refused := v.refuse(req, at, resp); refused {
		return resp, v.addOldestLock(req, resp)
	}
	if refused, err := v.resolve(req, resp); refused || err != nil {
		return resp, err
	}
	if resp.At != 0 {
		at = kv.Version(resp.At)
	}
	if err := v.lockedGets(req, at, resp); err != nil || resp.Status != kvpb.Status_STATUS_OK {
		return resp, err
	}
	if req.ChangedSince != 0 {
		return resp, v.revalidate(req, at, resp)
	}
	if err := v.gets(req.Gets, at, resp); err != nil {
		return nil, err
	}
	if req.Scan != nil && resp.Status == kvpb.Status_STATUS_OK {
		s := scan{view: v, at: at, req: req.Scan, resp: resp}
		if err := s.run(); err != nil {
			return nil, err
		}
		if err := v.lockedScan(req, at, resp); err != nil {
			return nil, err
		}
	}
	if req.Tail != nil && resp.Status == kvpb.Status_STATUS_OK {
		if err := v.tail(req.Tail, resp); err != nil {
			return nil, err
		}
	}
	if req.Leases != nil && resp.Status == kvpb.Status_STATUS_OK {
		leases, err := queryLeases(sameView{v.it}, v.state, req.Leases)
		if err != nil {
			return nil, err
		}
		resp.Leases = leases
	}
	if req.Digest && resp.Status == kvpb.Status_STATUS_OK {
		sum, err := v.digest()
		if err != nil {
			return nil, err
		}
		resp.Digest = sum
	}
	return resp, nil
}

// frozenDetail is the detail of STATUS_FROZEN.
const frozenDetail = "the shard is about to be merged with its left neighbour"

// refuse sets the status of a request that cannot be answered, and reports whether it did.
func (v view) refuse(req *kvpb.ReadRequest, at kv.Version, resp *kvpb.ReadResponse) bool {
	switch {
	case v.frozen.index != 0 && (len(req.Gets) > 0 || req.Scan != nil || req.Tail != nil):
		resp.Status = kvpb.Status_STATUS_FROZEN
		resp.Detail = frozenDetail
	case kv.Version(req.MinVersion) > v.settled():
		resp.Status = kvpb.Status_STATUS_NOT_READY
		resp.Detail = fmt.Sprintf("version %d is not applied yet", req.MinVersion)
	case at < v.oldestReadable():
		resp.Status = kvpb.Status_STATUS_VERSION_TOO_OLD
		resp.Detail = fmt.Sprintf("versions below %d were collected", v.floors.horizon)
	case len(req.Gets) > kv.OpsMax:
		resp.Status = kvpb.Status_STATUS_BAD_COMMAND
		resp.Detail = fmt.Sprintf("more than %d keys", kv.OpsMax)
	default:
		if req.Tail != nil && !v.owns(req.Tail.Start) {
			resp.Status, resp.Sibling = kvpb.Status_STATUS_WRONG_SHARD, v.sibling
			return true
		}
		for _, key := range req.Gets {
			if bad := checkKey(key); bad != "" {
				resp.Status, resp.Detail = kvpb.Status_STATUS_BAD_COMMAND, bad
				return true
			}
			if !v.owns(key) {
				resp.Status, resp.Sibling = kvpb.Status_STATUS_WRONG_SHARD, v.sibling
				return true
			}
		}
		return false
	}
	return true
}

// gets answers the keys that were asked for one by one. A single value always
// fits; several must not exceed the bound of a command.
func (v view) gets(keys [][]byte, at kv.Version, resp *kvpb.ReadResponse) error {
	if len(keys) == 0 {
		return nil
	}
	left := kv.CommandBytesMax
	slab := make([]kvpb.GetResult, len(keys))
	resp.Gets = make([]*kvpb.GetResult, len(keys))
	var seek []byte
	for i, key := range keys {
		resp.Gets[i] = &slab[i]
		seek = dataKey(seek[:0], v.spaceOf(key), key, at)
		item, err := v.get(key, seek)
		if err != nil {
			return err
		}
		if item == nil {
			continue
		}
		slab[i].Found, slab[i].Item = true, item
		if left -= len(item.Key) + len(item.Value); left < 0 {
			resp.Status = kvpb.Status_STATUS_BAD_COMMAND
			resp.Detail = fmt.Sprintf("the values that are asked for exceed %d bytes", kv.CommandBytesMax)
			resp.Gets = nil
			return nil
		}
	}
	return nil
}

// get returns the newest version of a key at or below the one in its data key seek, nil if the
// key did not exist at that time.
func (v view) get(key, seek []byte) (*kvpb.Item, error) {
	if !v.it.SeekPrefixGE(seek) {
		return nil, v.it.Error()
	}
	found := v.it.Key()
	prefix := seek[:len(seek)-versionBytes]
	if splitKey(found) != len(prefix) || !bytes.Equal(found[:len(prefix)], prefix) {
		return nil, nil
	}
	value, err := v.it.Value()
	if err != nil {
		return nil, err
	}
	rec, err := openRecord(found, value)
	if err != nil || rec.tombstone {
		return nil, err
	}
	return newItem(slices.Clone(key), versionOf(found), rec), nil
}

// revalidate answers whether anything that a request covers has changed since a view.
func (v view) revalidate(req *kvpb.ReadRequest, at kv.Version, resp *kvpb.ReadResponse) (err error) {
	since := kv.Version(req.ChangedSince)
	if resp.Changed, err = v.changedSince(req.Gets, since); resp.Changed || err != nil || req.Scan == nil {
		return err
	}
	if err := v.lockedScan(req, at, resp); err != nil || resp.Status != kvpb.Status_STATUS_OK {
		return err
	}
	resp.Changed, err = v.rangeChangedSince(req.Scan.Start, req.Scan.End, since)
	return err
}

// rangeChangedSince reports whether a key in [start, end) has changed above a version. If too much
// has changed in the shard to tell, it reports true.
func (v view) rangeChangedSince(start, end []byte, since kv.Version) (changed bool, err error) {
	if since < v.floors.horizon {
		return true, nil
	}
	m, err := openDue(sameView{v.it}, v.indexSources(tableChanges), tableChanges, uint64(since)+1, uint64(versionMax))
	if err != nil {
		return false, err
	}
	defer func() { err = closeWith(m, err) }()
	looked := 0
	for ok := m.First(); ok; ok = m.Next() {
		_, key, parsed := parseIndexKey(m.Key())
		if !parsed {
			return false, errChecksum
		}
		looked++
		if looked > changesMax || (kv.Span{Start: start, End: end}).Contains(key) {
			return true, nil
		}
	}
	return false, m.Error()
}

// changedSince reports whether any of the keys has a record above a version. A deletion leaves one.
func (v view) changedSince(keys [][]byte, since kv.Version) (bool, error) {
	var seek []byte
	for _, key := range keys {
		seek = dataKey(seek[:0], v.spaceOf(key), key, versionMax)
		if v.it.SeekPrefixGE(seek) {
			found, prefix := v.it.Key(), seek[:len(seek)-versionBytes]
			if splitKey(found) == len(prefix) && bytes.Equal(found[:len(prefix)], prefix) && versionOf(found) > since {
				return true, nil
			}
		}
		if err := v.it.Error(); err != nil {
			return false, err
		}
	}
	return false, nil
}

// newItem copies a record out of the engine's memory; it takes over the key.
func newItem(key []byte, version kv.Version, rec record) *kvpb.Item {
	return rec.describe(&kvpb.Item{
		Key:         key,
		Value:       slices.Clone(rec.value),
		Version:     uint64(version),
		ContentType: string(rec.contentType),
		ExpiresMs:   rec.expiresMs,
	})
}
