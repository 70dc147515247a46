package router

import (
	"bytes"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/quorate-db/quorate/kv/kvpb"
)

// The fields of a kvpb.ReadResponse, and of the messages in it, that answerDecoder reads by itself.
const (
	fieldGets       = 3
	fieldItems      = 4
	fieldDescriptor = 7

	fieldGetItem = 2

	fieldItemKey   = 1
	fieldItemValue = 2
)

// answerDecoder decodes the answers to forwarded reads with few allocations. Keys and values point into the
// encoded answer, and the answers of a shard share one descriptor, as those of a local replica do. The zero
// value is ready.
type answerDecoder struct {
	descriptors [256]atomic.Pointer[decodedDescriptor] // by shard; a collision costs only time
}

type decodedDescriptor struct {
	encoded    []byte
	descriptor *kvpb.ShardDescriptor
}

var merging = proto.UnmarshalOptions{Merge: true}

// decode returns what proto.Unmarshal would.
func (d *answerDecoder) decode(shard uint64, answer []byte) (*kvpb.ReadResponse, error) {
	resp := &kvpb.ReadResponse{}
	var items []kvpb.Item
	err := decodeExcept(answer, resp, func(number protowire.Number, field []byte) (taken bool, err error) {
		switch {
		case number == fieldGets:
			got := &kvpb.GetResult{}
			resp.Gets = append(resp.Gets, got)
			return true, decodeGet(field, got)
		case number == fieldItems:
			if items == nil {
				items = make([]kvpb.Item, countFields(answer, fieldItems))
				resp.Items = make([]*kvpb.Item, 0, len(items))
			}
			item := &items[len(resp.Items)]
			resp.Items = append(resp.Items, item)
			return true, decodeItem(field, item)
		case number != fieldDescriptor:
			return false, nil
		case resp.Descriptor_ != nil: // a second part must not change the shared one
			resp.Descriptor_ = proto.CloneOf(resp.Descriptor_)
			return false, nil
		default:
			resp.Descriptor_, err = d.descriptor(shard, field)
			return true, err
		}
	})
	return resp, err
}

func (d *answerDecoder) descriptor(shard uint64, encoded []byte) (*kvpb.ShardDescriptor, error) {
	slot := &d.descriptors[shard%uint64(len(d.descriptors))]
	if last := slot.Load(); last != nil && bytes.Equal(last.encoded, encoded) {
		return last.descriptor, nil
	}
	descriptor := &kvpb.ShardDescriptor{}
	if err := proto.Unmarshal(encoded, descriptor); err != nil {
		return nil, err
	}
	slot.Store(&decodedDescriptor{bytes.Clone(encoded), descriptor})
	return descriptor, nil
}

func decodeGet(data []byte, got *kvpb.GetResult) error {
	return decodeExcept(data, got, func(number protowire.Number, field []byte) (bool, error) {
		if number != fieldGetItem {
			return false, nil
		}
		if got.Item == nil {
			got.Item = &kvpb.Item{}
		}
		return true, decodeItem(field, got.Item)
	})
}

func decodeItem(data []byte, item *kvpb.Item) error {
	return decodeExcept(data, item, func(number protowire.Number, field []byte) (bool, error) {
		switch number {
		case fieldItemKey:
			item.Key = field
		case fieldItemValue:
			item.Value = field
		default:
			return false, nil
		}
		return true, nil
	})
}

// decodeExcept merges data into a message, except for the length-delimited fields that take handles.
func decodeExcept(data []byte, into proto.Message, take func(protowire.Number, []byte) (bool, error)) error {
	for at := 0; at < len(data); {
		number, kind, n := protowire.ConsumeField(data[at:])
		if n < 0 {
			return protowire.ParseError(n)
		}
		before, whole := data[:at], data[at:at+n]
		at += n
		if kind != protowire.BytesType {
			continue
		}
		_, _, tag := protowire.ConsumeTag(whole)
		field, _ := protowire.ConsumeBytes(whole[tag:])
		taken, err := take(number, slices.Clip(field))
		if err == nil && taken && len(before) > 0 {
			err = merging.Unmarshal(before, into)
		}
		if err != nil {
			return err
		}
		if taken {
			data, at = data[at:], 0
		}
	}
	if len(data) == 0 {
		return nil
	}
	return merging.Unmarshal(data, into)
}

// countFields returns how often a field occurs before the end of a message, or its first error.
func countFields(data []byte, want protowire.Number) (count int) {
	for {
		number, _, n := protowire.ConsumeField(data)
		if n < 0 {
			return count
		}
		if number == want {
			count++
		}
		data = data[n:]
	}
}
