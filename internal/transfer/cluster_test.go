package transfer

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/test/memdata"
)

// cluster is the HTTP edge over a map.
type cluster struct {
	*client.Client
	// answered is called after each request.
	answered atomic.Value // func(*http.Request)
	// loseBatch replaces the response to the next batch with an unknown outcome.
	loseBatch atomic.Bool
	// canned has the status and the body of the responses for some paths.
	canned map[string]response
}

type response struct {
	status int
	body   string
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c, state := &cluster{}, &memdata.Cluster{}
	c.answered.Store(func(*http.Request) {})
	edge := httpd.New(httpd.Options{Data: memdata.New(1, 7), Cluster: state, Admin: memdata.NewAdmin(state), Health: state, Self: 1}).Handler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if canned, ok := c.canned[r.URL.Path]; ok {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(canned.status)
			_, _ = io.WriteString(w, canned.body)
			return
		}
		if r.URL.Path == "/v1/batch" && c.loseBatch.Swap(false) {
			edge.ServeHTTP(httptest.NewRecorder(), r)
			w.WriteHeader(http.StatusGatewayTimeout)
			_, _ = io.WriteString(w, `{"code":"timeout","outcome":"unknown","retryable":true}`)
			return
		}
		edge.ServeHTTP(w, r)
		c.answered.Load().(func(*http.Request))(r)
	}))
	t.Cleanup(server.Close)
	var err error
	if c.Client, err = client.New(client.Config{Endpoints: []string{server.URL}, Timeout: kv.RequestTimeoutMax, Retry: client.RetryPolicy{Attempts: 1}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (c *cluster) put(t *testing.T, key, value string, o client.PutOptions) {
	t.Helper()
	if _, err := c.Put(t.Context(), key, []byte(value), o); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) pairs(t *testing.T) pairs {
	t.Helper()
	all := pairs{}
	for item, err := range c.Scan(t.Context(), client.Range{PageItems: kv.ScanItemsMax}) {
		if err != nil {
			t.Fatal(err)
		}
		all[item.Key] = string(item.Value)
	}
	return all
}

func (c *cluster) export(t *testing.T, o ExportOptions) string {
	t.Helper()
	var b strings.Builder
	if _, err := Export(t.Context(), c.Client, &b, o, &bulk.Progress{}); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func checked(t *testing.T, text string) *File {
	t.Helper()
	return checkedWith(t, text, Options{})
}

func checkedWith(t *testing.T, text string, o Options) *File {
	t.Helper()
	s, err := Spool("-", strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	f, err := Check(t.Context(), s, o, &bulk.Progress{})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func (c *cluster) load(t *testing.T, text string, e bulk.Existing) Imported {
	t.Helper()
	got, err := checked(t, text).Import(t.Context(), c.Client, e, &bulk.Progress{})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func numbered(n int) string {
	var b strings.Builder
	b.WriteString("key,value\n")
	for i := range n {
		fmt.Fprintf(&b, "k%06d,v\n", i)
	}
	return b.String()
}

// year is long: the clock of memdata stands in 2023.
const year = 365 * 24 * time.Hour

func TestJSONLinesLosesNothing(t *testing.T) {
	from, to := newCluster(t), newCluster(t)
	from.put(t, "\xff\x00", "\x00\xfe", client.PutOptions{ContentType: "image/png"})
	from.put(t, strings.Repeat("\xff", kv.KeyBytesMax), "", client.PutOptions{})
	from.put(t, "large", strings.Repeat("\x01", batchOfOne), client.PutOptions{})
	from.put(t, "mortal", "m", client.PutOptions{TTL: 50 * year})
	to.load(t, from.export(t, ExportOptions{Format: JSONLines}), bulk.Refuse)
	if !maps.Equal(to.pairs(t), from.pairs(t)) {
		t.Error("keys or values differ")
	}
	if item, err := to.Get(t.Context(), "\xff\x00", client.ReadOptions{}); err != nil || item.ContentType != "image/png" || !item.Expires.IsZero() {
		t.Errorf("got %+v, %v", item, err)
	}
	if item, err := to.Get(t.Context(), "mortal", client.ReadOptions{}); err != nil || item.Expires.Before(time.Now()) {
		t.Errorf("got %+v, %v", item, err)
	}
	if got := to.load(t, `{"key":"gone","value":"","expires":"2020-01-01T00:00:00Z"}`, bulk.Refuse); got != (Imported{Expired: 1}) {
		t.Errorf("got %+v", got)
	}
}

// batchOfOne is the size of a value that is sent by itself.
const batchOfOne = 1<<20 + 1

// written returns keys in a format, as Export writes them.
func written(o ExportOptions, all pairs) (string, error) {
	l := layoutOf(&o, 1)
	b, between := []byte(l.first), ""
	for _, key := range slices.Sorted(maps.Keys(all)) {
		var err error
		if b, err = l.item(append(b, between...), &client.Item{Key: key, Value: []byte(all[key])}); err != nil {
			return "", err
		}
		between = l.between
	}
	return string(b) + l.last(int64(len(all))), nil
}

func TestEveryFormatReturnsTheSameKeys(t *testing.T) {
	pieces := []string{"a", "ü", "5", "-", "=", "+", "@", "'", `"`, " ", "\t", "\n", "\r", ",", ";", "|", `\`, "n", "#", "$", "`",
		"{", "base64:", "YQ==", "\x00", "\xff", "\x1b", byteOrderMark, "\u00a0", "\ufffd", "＝"}
	random := rand.New(rand.NewPCG(1, 2))
	text := func(of []string, least int) (s string) {
		for range least + random.IntN(4) {
			s += of[random.IntN(len(of))]
		}
		return s
	}
	for _, o := range []ExportOptions{{Format: JSONLines}, {Format: CSV}, {Format: TSV}, {Format: CSV, Delimiter: ';'}, {Format: CSV, Verbatim: true},
		{Format: JSON}, {Format: Env}, {Format: Properties}, {Format: Consul}, {Format: Etcd}} {
		ofKeys := pieces
		if o.Format == Env {
			ofKeys = []string{"a", "ü", "_", ".", "/", "export"}
		}
		holdsBytes := !o.Verbatim && o.Format != JSON && o.Format != Env && o.Format != Properties && o.Format != Consul
		for range 300 {
			want := pairs{}
			for range 1 + random.IntN(4) {
				want[text(ofKeys, 1)] = text(pieces, 0)
			}
			file, err := written(o, want)
			if err != nil && !holdsBytes && strings.Contains(err.Error(), "is not text") {
				continue
			}
			got, _, readErr := parse(map[Format]string{Properties: "a.properties"}[o.Format], file, Options{Verbatim: o.Verbatim})
			if err != nil || readErr != nil || !maps.Equal(got, want) {
				t.Fatalf("%+v: %q is read as %q; errors %v, %v", o, file, got, err, readErr)
			}
		}
	}
}

func TestCSVHasNoFormulas(t *testing.T) {
	c := newCluster(t)
	for _, text := range []string{"=1+1", "+1+1", "-1+1", "@SUM(A1)", "\t=1", "\r=1", " =1", "＝1", `=HYPERLINK("x","y")`} {
		c.put(t, text, text, client.PutOptions{})
	}
	rows, err := csv.NewReader(strings.NewReader(c.export(t, ExportOptions{Format: CSV}))).ReadAll()
	if err != nil || len(rows) != 10 {
		t.Fatal(rows, err)
	}
	for _, row := range rows[1:] {
		if row[0][0] != '\'' || row[1][0] != '\'' {
			t.Errorf("a spreadsheet evaluates %q", row)
		}
	}
	if got := protect("-1.5"); got != "-1.5" {
		t.Errorf("a negative number is written as %q", got)
	}
}

func TestExportIsOneSnapshot(t *testing.T) {
	c := newCluster(t)
	c.load(t, numbered(kv.ScanItemsMax+1), bulk.Refuse)
	want := c.pairs(t)
	var out strings.Builder
	changing := writerFunc(func(p []byte) (int, error) {
		if out.Len() == 0 { // between the pages
			c.put(t, fmt.Sprintf("k%06d", kv.ScanItemsMax), "changed", client.PutOptions{})
			c.put(t, "z", "new", client.PutOptions{})
		}
		return out.Write(p)
	})
	if _, err := Export(t.Context(), c.Client, changing, ExportOptions{Format: JSONLines}, &bulk.Progress{}); err != nil {
		t.Fatal(err)
	}
	if got, _, err := parse("-", out.String(), Options{}); err != nil || !maps.Equal(got, want) {
		t.Errorf("%d keys, want %d as they were; %v", len(got), len(want), err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func TestExportReportsAFullDisk(t *testing.T) {
	c := newCluster(t)
	c.put(t, "a", "1", client.PutOptions{})
	full := writerFunc(func([]byte) (int, error) { return 0, io.ErrShortWrite })
	if _, err := Export(t.Context(), c.Client, full, ExportOptions{Format: CSV}, &bulk.Progress{}); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v", err)
	}
}

func TestExistingKeys(t *testing.T) {
	c := newCluster(t)
	c.put(t, "b", "unrelated", client.PutOptions{})
	c.load(t, "a=1\nc=1\n", bulk.Refuse)
	f := checked(t, "c=2\nd=2\n")
	if _, err := f.Import(t.Context(), c.Client, bulk.Refuse, &bulk.Progress{}); !errors.Is(err, ErrKeysExist) {
		t.Errorf("got %v", err)
	}
	if got, err := f.DryRun(t.Context(), c.Client, bulk.Keep, &bulk.Progress{}); err != nil || got != (Imported{Written: 1, Kept: 1}) {
		t.Errorf("dry run: %+v, %v", got, err)
	}
	if got := c.pairs(t); !maps.Equal(got, pairs{"a": "1", "b": "unrelated", "c": "1"}) {
		t.Errorf("a refused import or a dry run has written: %q", got)
	}
	if got := c.load(t, "c=2\nd=2\n", bulk.Keep); got != (Imported{Written: 1, Kept: 1}) || c.pairs(t)["c"] != "1" {
		t.Errorf("keep: %+v, %q", got, c.pairs(t))
	}
	if got := c.load(t, "c=3\n", bulk.Replace); got != (Imported{Written: 1}) || c.pairs(t)["c"] != "3" {
		t.Errorf("replace: %+v, %q", got, c.pairs(t))
	}
}

// The values of the keys that exist may be more than one query returns.
func TestExistingLargeValues(t *testing.T) {
	c := newCluster(t)
	for i := range 5 {
		c.put(t, fmt.Sprintf("k%06d", i), strings.Repeat("v", kv.ValueBytesMax), client.PutOptions{})
	}
	if got, err := checked(t, numbered(6)).DryRun(t.Context(), c.Client, bulk.Keep, &bulk.Progress{}); err != nil || got != (Imported{Written: 1, Kept: 5}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestInterruptedImportContinues(t *testing.T) {
	const keys = 12 * kv.OpsMax // more than are under way at once
	c, text := newCluster(t), numbered(keys)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	c.answered.Store(func(r *http.Request) {
		if r.URL.Path == "/v1/batch" {
			interrupt()
		}
	})
	if got, err := checked(t, text).Import(ctx, c.Client, bulk.Refuse, &bulk.Progress{}); err == nil || got.Written == keys {
		t.Fatalf("got %+v, %v", got, err)
	}
	if got := c.load(t, text, bulk.Keep); got.Kept == 0 || got.Written+got.Kept != keys || len(c.pairs(t)) != keys {
		t.Errorf("got %+v and %d keys", got, len(c.pairs(t)))
	}
}

// A batch is applied, but its response is lost. The second attempt finds the keys.
func TestKeysOfALostResponseCountAsImported(t *testing.T) {
	c := newCluster(t)
	c.loseBatch.Store(true)
	if got := c.load(t, "a=1\nb=1\n", bulk.Refuse); got != (Imported{Written: 2}) || c.loseBatch.Load() {
		t.Errorf("got %+v", got)
	}
}

func TestNoWritesToAClusterThatDoesNotAnswer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("%s %s", r.Method, r.URL)
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	c, err := client.New(client.Config{Endpoints: []string{server.URL}, Retry: client.RetryPolicy{Attempts: 1}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, e := range []bulk.Existing{bulk.Refuse, bulk.Keep, bulk.Replace} {
		if _, err := checked(t, "a=1").Import(t.Context(), c, e, &bulk.Progress{}); !client.IsUnavailable(err) {
			t.Errorf("%q: %v", e, err)
		}
	}
}

func TestFileThatChangesAfterTheCheck(t *testing.T) {
	c, path := newCluster(t), filepath.Join(t.TempDir(), "keys.env")
	if err := os.WriteFile(path, []byte("a=1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	f, err := Check(t.Context(), s, Options{}, &bulk.Progress{})
	if err = errors.Join(err, os.WriteFile(path, []byte("b=22\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Import(t.Context(), c.Client, bulk.Replace, &bulk.Progress{}); err == nil || len(c.pairs(t)) > 0 {
		t.Errorf("got %v and the keys %q", err, c.pairs(t))
	}
}
