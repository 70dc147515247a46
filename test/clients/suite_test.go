//go:build blackbox

// Package clients runs the cases in clients/suite with every client, against real nodes behind
// proxies that misbehave. It also tests the JavaScript client as npm installs it.
package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorate-db/quorate/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// suiteCase begins with a client of all three proxies, and a prefix of its own.
type suiteCase struct {
	Name  string
	Full  bool // needs more than get, put and add
	Steps []step
}

// step is one call. In its texts, @ is the case's prefix. The first $name in Want takes the value of
// its word, and later ones stand for that value, or for the next number as $name+1. * matches any word.
type step struct {
	Call, Want string
	Fault      string // what the proxies do with the call's first requests: see proxies.misbehave
	Times      int    // for how many requests; 0 = one, -1 = all
	Then       string // the fault of all later requests
	ThenOnce   bool   `json:"then_once"` // or only of the next one
	Skip       int    // requests that pass before the fault
	Most       int    // the most requests that the call may make; 0 = any number
	Header     string // that one of the requests must have
	After      string // of the faults cut and pause: the text in the last object that the client gets
	PauseMs    int    `json:"pause_ms"` // the least time between the last faulty request and the next one
	Repeat     int    // how often the call is made; 0 = once
	Budget     bool   // the retries of these calls must fit the budget of docs/writing-a-client.md
	// Reconnect repeats the last connect and the call until the result is right. It is for results
	// that need a timely answer, which a loaded machine may not give.
	Reconnect bool
}

// driver makes a call and returns the words of its result. Words are not encoded.
type driver func(t *testing.T, call []string) []string

func TestSuite(t *testing.T) {
	t.Parallel()
	var cases []suiteCase
	in := json.NewDecoder(bytes.NewReader(read(t, "clients/suite/cases.json")))
	in.DisallowUnknownFields()
	check(t, in.Decode(&cases))
	nodes := harness.Start(t, harness.Shape{Nodes: 3, Shards: 2}).Endpoints()
	other := harness.Start(t, harness.Shape{Nodes: 1, Shards: 1}).Endpoint(1)
	down := fmt.Sprint("http://127.0.0.1:", harness.FreePorts(t, 1, 0))
	drivers := map[string]func(*testing.T) driver{
		"go": goDriver, "python": pythonDriver, "asyncio": asyncioDriver, "javascript": javascriptDriver, "java": javaDriver,
	}
	if command := os.Getenv("QUORATE_DRIVER"); command != "" {
		drivers["yours"] = func(t *testing.T) driver { return startDriver(t, "", "sh", "-c", "exec "+command) }
	}
	for name, start := range drivers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			call := start(t)
			for i, c := range cases {
				if c.Full && name == "java" {
					continue
				}
				t.Run(c.Name, func(t *testing.T) {
					r := run{t: t, call: call, proxies: startProxies(t, nodes), prefix: fmt.Sprintf("%s/%d/", name, i)}
					r.values = map[string]string{"down": down, "other": other}
					for n, address := range r.proxies.urls {
						r.values[fmt.Sprint("proxy", n+1)] = address
					}
					r.step(step{Call: "connect 60000 proxy1 proxy2 proxy3", Want: "ok"})
					for _, s := range c.Steps {
						r.step(s)
					}
				})
			}
		})
	}
}

// run is one case with one client.
type run struct {
	t       *testing.T
	call    driver
	proxies *proxies
	prefix  string
	values  map[string]string // of variables and endpoints
	connect []string          // the latest such call
}

func (r *run) step(s step) {
	call := r.expand(s.Call)
	if call[0] == "connect" {
		for i := 2; i < len(call); i++ {
			call[i] = r.values[call[i]]
		}
		r.connect = call
	}
	s.After = strings.Replace(s.After, "@", r.prefix, 1)
	r.proxies.plan(s)
	began, got := time.Now(), r.call(r.t, call)
	for range s.Repeat - 1 {
		got = r.call(r.t, call)
	}
	for try := 0; s.Reconnect && try < 20 && !r.matches(got, s.Want); try++ {
		r.call(r.t, r.connect)
		got = r.call(r.t, call)
	}
	if !r.matches(got, s.Want) {
		r.t.Fatalf("%s: got %q, want %q", s.Call, got, r.expand(s.Want))
	}
	faults, arrivals := r.proxies.seen()
	if s.Fault != "" && faults < max(s.Times, 1) {
		r.t.Fatalf("%s: the fault %s met only %d requests", s.Call, s.Fault, faults)
	}
	if s.Most > 0 && len(arrivals) > s.Most {
		r.t.Errorf("%s: %d requests, want at most %d", s.Call, len(arrivals), s.Most)
	}
	if s.Header != "" && !r.proxies.sawHeader.Load() {
		r.t.Errorf("%s: no request had %s", s.Call, s.Header)
	}
	if least := time.Duration(s.PauseMs) * time.Millisecond; least > 0 {
		if pause := arrivals[faults].Sub(arrivals[faults-1]); pause < least {
			r.t.Errorf("%s: the next request came after %v, want at least %v", s.Call, pause, least)
		}
	}
	// On a slow machine, an attempt may time out. The first retry after that is free.
	if most := 20 + 2*time.Since(began).Seconds() + float64(s.Repeat)/2; s.Budget && float64(faults-s.Repeat) > most {
		r.t.Errorf("%s: %d calls made %d requests, want at most %.0f retries", s.Call, s.Repeat, faults, most)
	}
}

// expand returns the decoded words of a line, with the prefix and the known variables filled in.
func (r *run) expand(line string) []string {
	words := decode(r.t, strings.ReplaceAll(line, "@", r.prefix))
	for i, word := range words {
		name, next := strings.CutSuffix(word, "+1")
		if value, known := r.values[name]; known && strings.HasPrefix(name, "$") {
			n, err := strconv.ParseUint(value, 10, 64)
			check(r.t, err)
			if next {
				n++
			}
			words[i] = strconv.FormatUint(n, 10)
		}
	}
	return words
}

var versionPattern = regexp.MustCompile(`^[1-9]\d{17,}$`)

// matches compares a result with the expected line, and sets its new variables.
func (r *run) matches(got []string, want string) bool {
	return slices.EqualFunc(got, r.expand(want), func(got, want string) bool {
		if strings.HasPrefix(want, "$") {
			r.values[want] = got
			return versionPattern.MatchString(got)
		}
		return want == "*" || got == want
	})
}

func decode(t *testing.T, line string) []string {
	words := strings.Fields(line)
	for i, word := range words {
		var err error
		words[i], err = url.PathUnescape(word)
		check(t, err)
	}
	return words
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// read returns a file of the repository.
func read(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(harness.Root(t), path))
	check(t, err)
	return data
}
