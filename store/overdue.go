package store

import (
	"github.com/quorate-db/quorate/kv"
)

// FirstExpiry returns the earliest expiry of the replica's keys if it is at or below a time, and 0
// otherwise.
func (r *Replica) FirstExpiry(beforeMs int64) (ms int64, err error) {
	err = r.inView(func(v view) error {
		if beforeMs < v.floors.expireFrom {
			return nil
		}
		m, err := openDue(sameView{v.it}, v.indexSources(tableExpiry), tableExpiry, uint64(v.floors.expireFrom), uint64(beforeMs)+1)
		if err != nil {
			return err
		}
		if m.First() {
			n, _, parsed := parseIndexKey(m.Key())
			if ms = int64(n); !parsed {
				return closeWith(m, errChecksum)
			}
		}
		return closeWith(m, m.Error())
	})
	return ms, err
}

// Expired returns those of the keys that the replica holds with an expiry at or below a time.
func (r *Replica) Expired(keys [][]byte, beforeMs int64) (expired [][]byte, err error) {
	err = r.inView(func(v view) error {
		var seek []byte
		for _, key := range keys {
			if checkKey(key) != "" || !v.owns(key) {
				continue
			}
			seek = dataKey(seek[:0], v.spaceOf(key), key, versionMax)
			item, err := v.get(key, seek)
			if err != nil {
				return err
			}
			if ms := item.GetExpiresMs(); ms != 0 && ms <= beforeMs {
				expired = append(expired, key)
			}
		}
		return nil
	})
	return expired, err
}

// inView calls use with a view of the replica's present state.
func (r *Replica) inView(use func(view) error) error {
	if err := r.db.enter(); err != nil {
		return err
	}
	defer r.db.leave()
	v, err := r.view()
	if err != nil {
		return err
	}
	return closeWith(v.it, use(v))
}

// expireKeys deletes those of the keys whose expiry is at or below a time, at version v. It skips
// locked keys and those of other shards.
func (a *sweepApplier) expireKeys(keys [][]byte, beforeMs int64, v kv.Version) error {
	defer a.txn.reset()
	for _, key := range keys {
		if !a.st.owns(key) {
			continue
		}
		lock, err := a.locks.lockIn(key, keyAfter(key), nil)
		if err != nil {
			return err
		}
		if lock != nil {
			continue
		}
		t, err := a.records.touch(key)
		if err != nil {
			return err
		}
		if t.now.exists() && t.now.expiresMs != 0 && t.now.expiresMs <= beforeMs {
			t.remove()
		}
	}
	a.records.commitTxn(v)
	return nil
}
