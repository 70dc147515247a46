package timing

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func TestPhasesAddUpToTheDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(Start(t.Context(), "id", time.Now()))
		defer cancel()
		line := From(ctx)
		var parts sync.WaitGroup
		parts.Go(func() { time.Sleep(10 * ms); line.Lap(Read) })
		parts.Go(func() {
			time.Sleep(50 * ms)
			line.Split(Now(), &Phases{Sync: 60 * ms, Apply: 20 * ms}, Forward) // more than the 40 ms that are left
		})
		parts.Wait()
		time.Sleep(8 * ms)
		line.Split(Now(), &Phases{Sync: 5 * ms}, Forward)

		before := line.Phases()
		time.Sleep(4 * ms)
		line.Lap(Sync)
		time.Sleep(6 * ms)
		line.Rebook(&before, Lock)

		time.Sleep(4 * ms)
		line.Share(Deleted, 0.75, Read)
		line.Locked([]byte("held"))
		r := Record{Key: []byte("first")}
		line.Finish(&r)
		want := Phases{Read: 11 * ms, Deleted: 3 * ms, Sync: 35 * ms, Apply: 10 * ms, Forward: 3 * ms, Lock: 10 * ms}
		if r.Phases != want || r.Duration != 72*ms || string(r.Key) != "first" {
			t.Errorf("%s in %s, key %s", r.Phases.ServerTiming(), r.Duration, r.Key)
		}
		line.Move(Sync, Lock)
		if line.Finish(&r); string(r.Key) != "held" {
			t.Errorf("a request that waited for a lock names the key %s", r.Key)
		}
		if From(Without(ctx)) != nil {
			t.Error("Without keeps the timeline")
		}
	})
}

func TestLapsDoNotAllocate(t *testing.T) {
	ctx := context.Context(Start(t.Context(), "id", time.Now()))
	if n := testing.AllocsPerRun(10, func() {
		From(ctx).Lap(Read)
		From(ctx).Split(Now(), &Phases{Sync: 1}, Forward)
		From(ctx).Served(2, 3)
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestBusyCountsAUseUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Busy
		for _, want := range []time.Duration{3 * ms, 6 * ms} {
			b.Begin()
			time.Sleep(3 * ms)
			during := b.Total(Now())
			b.End()
			time.Sleep(time.Second)
			if after := b.Total(Now()); during != want || after != want {
				t.Errorf("%s during a use and %s after it, want %s", during, after, want)
			}
		}
	})
}

// Nodes of different releases exchange phases, so their numbers and names are pinned.
func TestPhasesBetweenNodes(t *testing.T) {
	var all, decoded, parsed Phases
	var names []string
	for p := range phaseCount {
		all[p], names = time.Duration(p+1)*20*time.Microsecond, append(names, p.String())
		if strings.ContainsAny(p.Description(), `,;"`) {
			t.Errorf("%s does not fit into a header", p.Description())
		}
	}
	const order = "admission receive wait leader unanswered retry lock forward sync distance replicate confirm apply read deleted respond"
	if got := strings.Join(names, " "); !strings.HasPrefix(got, order) {
		t.Errorf("the phases are %s", got)
	}
	if got := hex.EncodeToString((&Phases{Lock: 5 * time.Microsecond, Sync: ms}).Append(nil)); got != "060508e807" {
		t.Errorf("encoded as %s", got)
	}
	decoded.Decode(append(all.Append([]byte{200, 1}), 3, 0x80)) // with a phase of a newer release, and damage
	text, err := json.Marshal(all)
	if err == nil {
		err = json.Unmarshal(append([]byte(`{"newer":1,`), text[1:]...), &parsed)
	}
	if err != nil || decoded != all || parsed != all {
		t.Errorf("%v\n%v\n%v", err, decoded, parsed)
	}
}

func TestTraceID(t *testing.T) {
	const trace, span = "4bf92f3577b34da6a3ce929d0e0e4736", "-00f067aa0ba902b7"
	for text, want := range map[string]string{
		"00-" + trace + span + "-01":                   trace,
		"01-" + trace + span + "-00-more":              trace,
		"00-" + trace + span + "-01-more":              "",
		"ff-" + trace + span + "-01":                   "",
		"00-" + strings.ToUpper(trace) + span + "-01":  "",
		"00-" + strings.Repeat("0", 32) + span + "-01": "",
		"00-" + trace + "-0000000000000000-01":         "",
		"00-" + trace + span:                           "",
		"":                                             "",
	} {
		if got := (Parent{TraceParent: text}).TraceID(); got != want {
			t.Errorf("%q: got %q", text, got)
		}
	}
}

// BenchmarkRequest does all that a linearizable read does to its timeline.
func BenchmarkRequest(b *testing.B) {
	arrived := time.Now()
	b.ReportAllocs()
	for b.Loop() {
		ctx := context.Context(Start(b.Context(), NewID(), arrived))
		for _, p := range [...]Phase{Admission, Receive, Confirm, Read} {
			From(ctx).Lap(p)
		}
		From(ctx).Served(2, 3)
	}
}
