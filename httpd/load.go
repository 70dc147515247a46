package httpd

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/api"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// loadKeyspace serves POST /v1/keyspaces/{id}/load, by which restores and imports fill a keyspace.
func loadKeyspace(x *exchange) error {
	k, err := x.pathKeyspace()
	if err != nil {
		return err
	}
	body, _, err := x.jsonBody(false)
	if err != nil {
		return err
	}
	txn, err := parseLoad(body, k.Prefix)
	if err != nil {
		return err
	}
	txn.Keyspace = k.Wanted.Name
	if _, err := x.gate.Txn(txn, gateway.Write{}); err != nil { // loading a key again changes nothing
		return withoutPrefix(err)
	}
	x.WriteHeader(http.StatusNoContent)
	return nil
}

// parseLoad reads an api.Load for the keyspace with a prefix.
func parseLoad(body, prefix []byte) (*kvpb.Txn, error) {
	var load api.Load
	in := json.NewDecoder(bytes.NewReader(body))
	in.DisallowUnknownFields()
	if err := in.Decode(&load); err != nil {
		return nil, invalid("body: " + err.Error())
	}
	if _, err := in.Token(); err != io.EOF {
		return nil, invalid("body: want one object")
	}
	if len(load.Keys) == 0 || len(load.Keys) > kv.OpsMax {
		return nil, invalid("keys: want 1 to " + strconv.Itoa(kv.OpsMax))
	}
	txn := &kvpb.Txn{}
	for i, k := range load.Keys {
		if !bytes.HasPrefix(k.Key, prefix) {
			return nil, invalid("keys[" + strconv.Itoa(i) + "]: the key does not begin with the keyspace's prefix")
		}
		if err := checkContentType(k.ContentType); err != nil {
			return nil, err
		}
		txn.Then = append(txn.Then, &kvpb.Op{
			Kind: kvpb.OpKind_OP_LOAD, Key: k.Key, Value: k.Value, ContentType: k.ContentType, TtlMs: time.Duration(k.TTL).Milliseconds(),
			Lease: k.Lease, Revision: load.Revision,
			Loaded: &kvpb.Loaded{Revision: k.Revision, CreateRevision: k.CreateRevision, Writes: k.Writes, LeaseTtlMs: time.Duration(k.LeaseTTL).Milliseconds()},
		})
	}
	return txn, nil
}
