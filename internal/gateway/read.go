package gateway

import (
	"context"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/admission"
	"github.com/quorate-db/quorate/kv"
)

// Get reads one key. The value is not counted among the answers in memory: an edge that sends it on
// as it is calls Read.
func (r *Request) Get(key []byte, opts kv.ReadOptions) (kv.Reading, error) {
	return r.get(r.ctx, key, opts)
}

func (r *Request) get(ctx context.Context, key []byte, opts kv.ReadOptions) (kv.Reading, error) {
	r.reach(key)
	if err := r.may(access.Op{Act: access.Read, Key: key}); err != nil {
		return kv.Reading{}, err
	}
	known := r.g.large.size(key) // after the check: the wait would reveal that the key exists
	if err := r.awaitPace(ctx, known-paceFree); err != nil {
		return kv.Reading{}, err
	}
	var reading kv.Reading
	call, err := r.queue(ctx, work{key: key, cost: admission.Cost(1, known)})
	if err == nil {
		reading, err = r.g.opts.Data.Get(call, key, opts)
		call.End()
	}
	if err != nil {
		r.settlePace(known, 0)
		return reading, err
	}
	r.settleValue(key, known, reading.Item)
	return reading, nil
}

// Read describes a read of one key.
type Read struct {
	Options kv.ReadOptions
	Wait    time.Duration // until the key differs from Seen; 0 = do not wait
	Seen    Seen
	NoValue bool // the edge will not send the value
}

// Read reads a key, waits for news if the client asks for that, and finds room for the value.
func (r *Request) Read(key []byte, read Read) (kv.Reading, error) {
	if known := r.g.large.size(key); known > 0 {
		r.Allow(transferTimeout)
		if !read.NoValue && read.Wait == 0 && !read.Seen.Exists && r.mayRead(kv.KeySpan(key)) == nil {
			if err := r.awaitResponse(key, known); err != nil { // before it is read
				return kv.Reading{}, err
			}
		}
	}
	reading, err := r.Get(key, read.Options)
	if err == nil && read.Wait > 0 && !read.Seen.differs(reading.Item) {
		began := time.Now()
		reading, err = r.awaitKey(key, read)
		r.setDeadline(r.until.Add(time.Since(began)))
	}
	if err != nil || read.NoValue {
		return reading, err
	}
	return r.holdValue(key, read.Options, reading)
}

// holdValue counts the value of a reading among the answers in memory, and returns the reading to
// answer with. If there is no room, it drops the value, waits for room, and reads the key again. So
// requests that wait hold no values.
func (r *Request) holdValue(key []byte, opts kv.ReadOptions, reading kv.Reading) (_ kv.Reading, err error) {
	for {
		size := int64(len(reading.Item.GetValue()))
		if size <= max(answerBytesSmall, r.answers) {
			return reading, nil
		}
		r.DropAnswer() // not 0 if the value has grown during the wait
		if !r.responseRoom().Queued() && r.resize(size) {
			return reading, nil
		}
		r.Allow(transferTimeout)
		if err := r.awaitResponse(key, size); err != nil {
			return kv.Reading{}, err
		}
		if reading, err = r.Get(key, opts); err != nil {
			return reading, err
		}
	}
}

// MultiGet reads all keys or none, and counts their values among the answers in memory.
func (r *Request) MultiGet(keys [][]byte, opts kv.ReadOptions) ([]kv.Reading, error) {
	if len(keys) > 0 {
		r.reach(keys[0])
	}
	if !r.g.Open() {
		ops := r.ops[:0]
		for _, key := range keys {
			ops = append(ops, access.Op{Act: access.Read, Key: key})
		}
		if err := r.mayAll(ops); err != nil {
			return nil, err
		}
	}
	w := work{cost: admission.Cost(len(keys), 0)}
	if len(keys) > 0 {
		w.key = keys[0]
	}
	call, err := r.queue(r.ctx, w)
	if err != nil {
		return nil, err
	}
	held, known := r.answers, int64(0)
	for _, key := range keys {
		known += r.g.large.size(key)
	}
	if err := r.HoldAnswer(min(known, r.g.opts.Limits.AnswerBytesPerClient/2)); err != nil {
		return nil, err
	}
	call.Bytes = r.held.bytes()
	readings, err := r.g.opts.Data.MultiGet(call, keys, opts)
	call.End()
	if err != nil {
		return nil, err
	}
	if len(readings) != len(keys) {
		return nil, kv.Errorf(kv.CodeInternal, kv.OutcomeNone, "%d keys were answered with %d readings", len(keys), len(readings))
	}
	size := int64(0)
	for i := range readings {
		n := int64(len(readings[i].Item.GetValue()))
		if size += n; known > 0 || n > paceFree {
			r.g.large.note(keys[i], n)
		}
	}
	return readings, r.settlePage(held, size)
}

// Cut returns a version at which Scan and MultiGet read the ranges as one state.
func (r *Request) Cut(spans ...kv.Span) (kv.Version, error) {
	if len(spans) > 0 {
		r.reach(spans[0].Start)
	}
	if err := r.mayRead(spans...); err != nil {
		return 0, err
	}
	w := work{cost: admission.CostScan}
	if len(spans) > 0 {
		w.key = spans[0].Start
	}
	call, err := r.queue(r.ctx, w)
	if err != nil {
		return 0, err
	}
	defer call.End()
	return r.g.opts.Data.Cut(call, spans...)
}
