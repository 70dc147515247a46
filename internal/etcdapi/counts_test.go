package etcdapi

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate-db/quorate/internal/gateway"
)

func TestSlicesCountEveryKey(t *testing.T) {
	const keys = 30
	r := newRig(t, gateway.Options{})
	for i := range keys {
		_, err := r.kv.Put(r.ctx, &pb.PutRequest{Key: fmt.Append(nil, i)})
		must(t, err)
	}
	r.catchUp()
	for _, slice := range []uint32{0, 1, 7, keys, keys + 1} {
		if got, err := r.server.countKeys(testKeyspace, slice); got != keys || err != nil {
			t.Errorf("in slices of %d: %d keys, %v", slice, got, err)
		}
	}
}
