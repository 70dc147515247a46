package raftlog

import (
	"bytes"
	"testing"
)

// FuzzDecodeRecord: bytes whose checksum holds decode or are refused, and what decodes is
// encoded to a record that decodes the same.
func FuzzDecodeRecord(f *testing.F) {
	key := []byte{1, 0, 0, 0, 0, 0, 0, 0, 2}
	f.Add(key, encodeRecord(Record{Kind: 3, Payload: []byte("payload")}))
	f.Add(key, encodeRecord(Record{Tombstone: true}))
	f.Add([]byte{}, []byte{valueFormat})
	f.Fuzz(func(t *testing.T, key, payload []byte) {
		got, err := decodeRecord(key, sealValue(key, payload))
		if err != nil {
			return
		}
		again, err := decodeRecord(key, sealValue(key, encodeRecord(got)))
		if err != nil || again.ID != got.ID || again.Tombstone != got.Tombstone || again.Kind != got.Kind || !bytes.Equal(again.Payload, got.Payload) {
			t.Fatalf("%+v became %+v, %v", got, again, err)
		}
	})
}

// FuzzDirectory: any directory is decoded or refused, and leaves an index that agrees with itself.
func FuzzDirectory(f *testing.F) {
	r := replica{shard: 7, incarnation: 2}
	_, directory := new(frameEncoder).encode(1, 0, []*operation{
		{replica: r, run: run{40, 45}, logs: entries(44, 2, 7)}, {replica: r, run: run{45, 45}}, {sequence: 5, batch: []byte("x")},
	})
	f.Add(directory)
	f.Fuzz(func(t *testing.T, directory []byte) {
		var x index
		_ = eachOperation(directory, func(o *operation) error {
			if x.apply(o, place{}); len(x.places) > 0 && (x.base() < x.run.first || x.run.empty()) {
				t.Fatalf("%d places for %+v", len(x.places), x.run)
			}
			return nil
		})
	})
}
