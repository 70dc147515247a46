package api

import (
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// Lease is a time to live that keys of a keyspace share.
type Lease struct {
	ID      int64       `json:"id,string"`
	TTL     kv.Duration `json:"ttl"`
	Expires Time        `json:"expires"` // unless it is renewed
	Keys    int64       `json:"keys"`
}

// Leases is a page of the leases of a keyspace.
type Leases struct {
	Leases []Lease `json:"leases"`
	Next   int64   `json:"next,string,omitempty"` // the parameter after of the next page; 0 = this is the last
}

// Revoked is the result of revoking a lease.
type Revoked struct {
	Deleted  int64 `json:"deleted"`  // keys
	Revision int64 `json:"revision"` // of the keyspace afterwards
}

// LeaseOf returns the document for a lease.
func LeaseOf(l *kvpb.Lease) Lease {
	return Lease{ID: l.GetId(), TTL: kv.Duration(time.Duration(l.GetTtlMs()) * time.Millisecond), Expires: timeOf(l.GetDeadlineMs()), Keys: l.GetKeyCount()}
}
