package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// laneRig is a lane on virtual time whose requests take a chosen time. A call's result is the size of its
// group, 1 if it went alone.
type laneRig struct {
	lane[int]
	takes   time.Duration
	refused bool
	silent  int // so many requests get no answer

	record sync.Mutex
	sent   []string // the keys in groups
}

func (r *laneRig) send(members []*member[int], _ time.Duration) bool {
	r.record.Lock()
	for _, m := range members {
		r.sent = append(r.sent, m.key)
	}
	r.silent--
	answered := r.silent < 0 && !r.refused
	r.record.Unlock()
	time.Sleep(r.takes)
	for _, m := range members {
		m.answered, m.result = answered, len(members)
	}
	return !r.refused
}

func (r *laneRig) put(ctx context.Context, key string, within time.Duration) (int, error) {
	m := &member[int]{key: key, write: []byte(key), deadline: time.Now().Add(within)}
	return r.call(ctx, m, r.send, func(ctx context.Context) (int, error) {
		select {
		case <-time.After(r.takes):
			return 1, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	})
}

// learn lets the lane see requests that take some times. Later ones take the last.
func (r *laneRig) learn(times ...time.Duration) {
	for _, r.takes = range times {
		_, _ = r.put(context.Background(), "first", time.Minute)
	}
}

// outcome is how a call ended.
type outcome struct {
	size int
	took time.Duration
	err  error
}

// spaced begins calls a millisecond apart, and waits for them.
func spaced(n int, call func(i int) (int, error)) []outcome {
	out := make([]outcome, n)
	var all sync.WaitGroup
	for i := range out {
		all.Go(func() {
			began := time.Now()
			out[i].size, out[i].err = call(i)
			out[i].took = time.Since(began)
		})
		time.Sleep(time.Millisecond)
	}
	all.Wait()
	return out
}

func TestGroupsWaitOnlyWhereRequestsQueue(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		times   []time.Duration
		calls   int
		want    outcome // of the second call
		lastOne int     // the size of the last call's group
	}{
		"a distant node":       {[]time.Duration{100 * ms, 100 * ms}, 9, outcome{size: 1, took: 100 * ms}, 1},
		"a busy node":          {[]time.Duration{ms, 100 * ms}, 9, outcome{size: 8, took: 199 * ms}, 8},
		"a full group":         {[]time.Duration{ms, 100 * ms}, 20, outcome{size: combineKeys, took: 115 * ms}, 3},
		"a distant, busy node": {[]time.Duration{90 * ms, 100 * ms}, 9, outcome{size: 8, took: 110 * ms}, 8},
		"a node that hangs":    {[]time.Duration{ms, 5000 * ms}, 9, outcome{size: 8, took: combineDelay + 5000*ms}, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &laneRig{}
			r.learn(c.times...)
			got := spaced(c.calls, func(i int) (int, error) { return r.put(t.Context(), fmt.Sprint(i), time.Minute) })
			if got[0] != (outcome{size: 1, took: r.takes}) || got[1] != c.want || got[c.calls-1].size != c.lastOne {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}

func TestCallsLeaveAGroupWithTheirOwnOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &laneRig{}
		r.learn(time.Millisecond, 100*time.Millisecond)
		// The first call goes alone. The group of the others is sent after 100 ms, and answered after 200.
		got := spaced(6, func(i int) (int, error) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			within := time.Minute
			switch i {
			case 1:
				time.AfterFunc(50*time.Millisecond, cancel)
			case 2:
				time.AfterFunc(150*time.Millisecond, cancel)
			case 3:
				within = 2 * time.Second
			}
			return r.put(ctx, fmt.Sprint(i), within)
		})
		if !slices.Equal(r.sent, []string{"2", "4", "5"}) || got[4].size != 3 || got[5].size != 3 {
			t.Errorf("sent %v: %v", r.sent, got)
		}
		if got[1] != (outcome{took: 50 * time.Millisecond, err: context.Canceled}) {
			t.Errorf("cancelled before it was sent: %v", got[1])
		}
		if got[2].took != 150*time.Millisecond || OutcomeOf(got[2].err) != kv.OutcomeUnknown || !errors.Is(got[2].err, context.Canceled) {
			t.Errorf("cancelled after it was sent: %v", got[2])
		}
		if got[3] != (outcome{size: 1, took: r.takes}) {
			t.Errorf("with another deadline: %v", got[3])
		}
	})
}

func TestCallsGoAloneAfterARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &laneRig{refused: true}
		r.learn(time.Millisecond, 600*time.Millisecond)
		got := spaced(3, func(i int) (int, error) { return r.put(t.Context(), fmt.Sprint(i), time.Second) })
		if want := (outcome{took: time.Second, err: context.DeadlineExceeded}); got[1] != want || got[2] != want {
			t.Errorf("calls that go alone must keep their deadlines: %v", got)
		}
		r.refused = false
		for _, want := range []int{1, 2} { // during the pause, and after it
			got = spaced(3, func(i int) (int, error) { return r.put(t.Context(), fmt.Sprint(i), time.Minute) })
			if got[2].size != want {
				t.Errorf("want a group of %d: %v", want, got)
			}
			time.Sleep(combinePause)
		}
	})
}

func TestCallsStayTogetherAtASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &laneRig{silent: 1}
		r.learn(time.Millisecond, 100*time.Millisecond)
		got := spaced(17, func(i int) (int, error) { return r.put(t.Context(), fmt.Sprint(i), time.Minute) })
		if len(r.sent) <= 16 || !r.pausedUntil.IsZero() || slices.ContainsFunc(got, func(o outcome) bool { return o.err != nil }) {
			t.Errorf("sent in groups: %v: %v", r.sent, got)
		}
	})
}

func TestBurstWaitsForTheFirstMap(t *testing.T) {
	for takes, waits := range map[time.Duration]time.Duration{100 * time.Millisecond: 200 * time.Millisecond, 2 * time.Second: combineLeft} {
		synctest.Test(t, func(t *testing.T) {
			c, err := New(Config{Endpoints: []string{"a:1"}, RouteToLeader: true, Transport: step(func(r *http.Request) (*http.Response, error) {
				time.Sleep(takes)
				return answer(http.StatusOK, `{"nodes":[],"shards":[{"id":2,"start":""}]}`)(r)
			})})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			began := time.Now()
			c.routes.refresh(began)
			for range 2 { // the second call does not wait again
				if lanes, _ := c.lanesFor(t.Context(), "k"); time.Since(began) != waits || (lanes != nil) != (waits < combineLeft) {
					t.Errorf("requests take %s: lanes %v after %s", takes, lanes, time.Since(began))
				}
			}
		})
	}
}

func TestLanesLastWhileTheLeaderStays(t *testing.T) {
	old := &routeTable{starts: []string{"", "m"}, leaders: []leader{{node: "a"}, {node: "b"}}}
	old.inherit(nil)
	now := &routeTable{starts: []string{"", "f", "m"}, leaders: []leader{{node: "a"}, {node: "a"}, {node: "c"}}}
	now.inherit(old)
	kept, split, moved := now.find("a").lanes, now.find("g").lanes, now.find("z").lanes
	if kept != old.find("a").lanes || split == nil || split == kept || moved == nil || moved == old.find("z").lanes {
		t.Errorf("before %v, after %v", old.leaders, now.leaders)
	}
}
