package router

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// encodedAnswer returns the answer to a scan of so many keys, or else to a get.
func encodedAnswer(tb testing.TB, keys int) []byte {
	resp := &kvpb.ReadResponse{
		Status: kvpb.Status_STATUS_OK, AppliedIndex: 7, LastVersion: 8, NowMs: 9,
		Descriptor_: &kvpb.ShardDescriptor{
			Shard: 2, Generation: uint64(keys), Start: []byte("a"), End: []byte("z"),
			Replicas: []*kvpb.ReplicaDescriptor{{Node: 1}, {Node: 2}, {Node: 3}},
		},
		Items: slices.Repeat([]*kvpb.Item{{Key: []byte("user/1"), Version: 5}}, keys),
	}
	if keys == 0 {
		resp.Gets = []*kvpb.GetResult{{Found: true, Item: &kvpb.Item{Key: []byte("k"), Value: make([]byte, 1024), Version: 5}}}
	}
	data, err := proto.Marshal(resp)
	if err != nil {
		tb.Fatal(err)
	}
	return data
}

func FuzzAnswerDecoder(f *testing.F) {
	get, scan := encodedAnswer(f, 0), encodedAnswer(f, 3)
	for _, seed := range [][]byte{nil, get, scan, slices.Concat(scan, get), scan, scan[:30]} {
		f.Add(seed)
	}
	var d answerDecoder
	f.Fuzz(func(t *testing.T, data []byte) {
		want := &kvpb.ReadResponse{}
		wantErr := proto.Unmarshal(data, want)
		got, err := d.decode(2, data)
		if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
			t.Errorf("got %v, %v; want %v, %v", got, err, want, wantErr)
		}
	})
}

func BenchmarkAnswerDecoder(b *testing.B) {
	for name, data := range map[string][]byte{"get": encodedAnswer(b, 0), "scan": encodedAnswer(b, 20)} {
		b.Run(name, func(b *testing.B) {
			var d answerDecoder
			for b.Loop() {
				_, _ = d.decode(2, data)
			}
		})
		b.Run(name+" by the library", func(b *testing.B) {
			for b.Loop() {
				_ = proto.Unmarshal(data, &kvpb.ReadResponse{})
			}
		})
	}
}
