package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// archive writes a base, and then archives a put of each key.
func (c *cluster) archive(t *testing.T, to Target, keys ...string) {
	t.Helper()
	c.put(t, "first", "", client.PutOptions{})
	defer c.follow(t, to, Following{})()
	c.await(t, to)
	for _, key := range keys {
		c.put(t, key, "", client.PutOptions{})
		c.await(t, to)
	}
}

func names(t *testing.T, in Target) []string {
	t.Helper()
	bases, err1 := in.List(t.Context(), baseDir)
	changes, err2 := in.List(t.Context(), changesDir)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	return append(bases, changes...)
}

// TestReplacedCluster backs up the empty replacement of a lost cluster into the same target.
func TestReplacedCluster(t *testing.T) {
	lost, dir := newCluster(t), directory(t.TempDir())
	lost.id.Store("lost")
	lost.archive(t, dir, "a", "b")
	before, end := names(t, dir), lost.data.Version()

	empty := newCluster(t)
	var newest *Backup
	for range 3 {
		for was := empty.data.Version(); empty.data.Version() <= max(was, end+100); {
			empty.put(t, "k", "", client.PutOptions{})
		}
		if _, err := empty.Delete(t.Context(), "k", client.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		newest = empty.backup(t, string(dir))
		if err := Prune(t.Context(), dir, Retention{Count: 1}); !errors.Is(err, ErrSeveralClusters) {
			t.Fatalf("pruned without a cluster: %v", err)
		}
		for _, keep := range []Retention{{Cluster: "memory", Count: 1}, {Cluster: "memory", Age: time.Hour}} {
			if err := Prune(t.Context(), dir, keep); err != nil {
				t.Fatal(err)
			}
		}
	}
	if left := slices.DeleteFunc(names(t, dir), func(n string) bool { return n == newest.name }); !slices.Equal(left, before) {
		t.Fatalf("%q are left of %q", left, before)
	}
	all, err := List(t.Context(), dir)
	if warning := Others(all, "memory"); err != nil || !strings.Contains(warning, "cluster lost: 1 keys") {
		t.Errorf("%q, %v", warning, err)
	}

	for _, c := range []struct {
		cluster string
		at      kv.Version
		want    string // the cluster, or a part of the error
	}{
		{"", 0, "several clusters"},
		{"", newest.Version + 1, "several clusters"},
		{"", newest.Version, "memory"},
		{"", end, "lost"}, // no other cluster has a backup so early
		{"lost", 0, "lost"},
		{"lost", newest.Version, "cannot restore"},
		{"memory", end, "the oldest backup"},
		{"other", 0, `no backup of cluster "other"`},
	} {
		b, err := OpenCluster(t.Context(), dir, c.cluster, c.at)
		if err == nil && b.Cluster != c.want || err != nil && (!strings.Contains(c.want, " ") || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %+v, %v", c, b, err)
		}
	}
	b, err := OpenCluster(t.Context(), dir, "lost", 0)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := b.Restore(t.Context(), empty.Client, Order{}, &Progress{}); err != nil || got.Written != 3 {
		t.Errorf("%+v, %v", got, err)
	}

	if err := Remove(t.Context(), dir, "lost", func([]*Backup) error { return errBroken }); !errors.Is(err, errBroken) || len(names(t, dir)) != len(before)+1 {
		t.Fatalf("not confirmed: %v, %q", err, names(t, dir))
	}
	if err := Remove(t.Context(), dir, "lost", func([]*Backup) error { return nil }); err != nil || !slices.Equal(names(t, dir), []string{newest.name}) {
		t.Errorf("%v, %q are left", err, names(t, dir))
	}
}

// TestReplacedMeanwhile: nothing of a new cluster at the same address is stored under the old id.
func TestReplacedMeanwhile(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	c.put(t, "a", "", client.PutOptions{})
	c.answered.Store(func(r *http.Request) {
		if strings.Contains(r.URL.RawQuery, "snapshot=true") {
			c.id.Store("second")
		}
	})
	if _, err := Write(t.Context(), c.Client, dir, &Progress{}); !errors.Is(err, errReplaced) || len(names(t, dir)) > 0 {
		t.Fatalf("%v, %q", err, names(t, dir))
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error)
	go func() { ended <- Follow(ctx, c.Client, dir, Following{every: time.Millisecond, Log: func(string) {}}) }()
	c.await(t, dir)
	c.answered.Store(func(*http.Request) {})
	c.id.Store("third")
	c.put(t, "of the third", "", client.PutOptions{})
	if err := <-ended; !errors.Is(err, errReplaced) {
		t.Errorf("following ended with %v", err)
	}
	if b, err := Open(t.Context(), dir, 0); err != nil || b.Cluster != "second" || b.Through >= c.data.Version() {
		t.Errorf("%+v, %v", b, err)
	}
}

// TestPruneCountsWholeBackups: broken backups do not displace the last good one, and the files of
// one that is being written stay.
func TestPruneCountsWholeBackups(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	var all []*Backup
	for range 3 {
		c.put(t, "a", "", client.PutOptions{})
		all = append(all, c.backup(t, string(dir)))
	}
	write(t, dir.path(baseDir+"/"+all[1].name), []byte("{"))
	if err := dir.Delete(t.Context(), baseDir+"/"+all[2].Files[0].Name); err != nil {
		t.Fatal(err)
	}
	before := names(t, dir)
	if err := Prune(t.Context(), dir, Retention{Count: 1}); err != nil || !slices.Equal(names(t, dir), before) {
		t.Errorf("%v: %q are left of %q", err, names(t, dir), before)
	}

	now := kv.VersionAt(time.Now().UnixMilli())
	running := fmt.Sprintf("%020d-RUNNING-0001.zst", now)
	write(t, dir.path(baseDir+"/"+running), nil)
	catalog, err := readCatalog(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := catalog.removeUnfinished(t.Context(), now+1); err != nil || !slices.Contains(names(t, dir), running) {
		t.Errorf("%v: %q are left", err, names(t, dir))
	}
}

// TestGapIsNotRestored: with a file of changes missing, the older state has to be asked for.
func TestGapIsNotRestored(t *testing.T) {
	c, to, dir := newCluster(t), newCluster(t), directory(t.TempDir())
	c.archive(t, dir, "a", "b", "c")
	whole, err := Open(t.Context(), dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	missing := whole.changes[len(whole.changes)-2]
	if err := dir.Delete(t.Context(), changesDir+"/"+missing.name); err != nil {
		t.Fatal(err)
	}
	if _, err := to.restore(t, string(dir), Order{}); !strings.Contains(fmt.Sprint(err), "--at "+missing.from.String()) || to.data.Len() > 0 {
		t.Fatalf("%v, %d keys", err, to.data.Len())
	}
	b, err := Open(t.Context(), dir, missing.from)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := b.Restore(t.Context(), to.Client, Order{}, &Progress{}); err != nil || got.Written != 2 {
		t.Errorf("%+v, %v", got, err)
	}
}

// TestFormatOfChanges reads files of changes without a format number, with ours and with a later one.
func TestFormatOfChanges(t *testing.T) {
	c := newCluster(t)
	c.put(t, "a", "", client.PutOptions{})
	zip, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	for text, problem := range map[string]string{
		`{"key":"b","value":"","version":"V"}`:                    "",
		`{"format":1}` + `{"key":"b","value":"","version":"V"}`:   "",
		`{"format":2}` + `{"key":"b","value":"","version":"V"}`:   "",
		`{"format":3}` + `{"key":"b","value":"","version":"V"}`:   "has format 3",
		`{"format":3,"key":7}`:                                    "has format 3",
		`{"format":1}` + `{"type":"add","key":"b","version":"V"}`: `type of change "add"`,
	} {
		dir, to := directory(t.TempDir()), newCluster(t)
		v := c.backup(t, string(dir)).Version
		data := zip.EncodeAll([]byte(strings.Replace(text, "V", (v+1).String(), 1)), nil)
		if err := dir.Put(t.Context(), changesDir+"/"+changesName(v, v+1, "memory", data), data); err != nil {
			t.Fatal(err)
		}
		got, err := to.restore(t, string(dir), Order{})
		if problem == "" && (err != nil || got.Written != 2) || problem != "" && (!strings.Contains(fmt.Sprint(err), problem) || to.data.Len() > 0) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}

	// Earlier releases skip the first line because it has no version.
	dir := directory(t.TempDir())
	c.archive(t, dir, "b")
	all := names(t, dir)
	data, err := os.ReadFile(dir.path(changesDir + "/" + all[len(all)-1]))
	if err != nil {
		t.Fatal(err)
	}
	unzip, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	defer unzip.Close()
	if text, err := unzip.DecodeAll(data, nil); err != nil || !bytes.HasPrefix(text, []byte("{\"format\":1}\n")) {
		t.Errorf("%q, %v", text, err)
	}
}

// TestClusterAheadOfTheClock follows a cluster whose versions carry times in the future.
func TestClusterAheadOfTheClock(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	c.put(t, "a", "1", client.PutOptions{})
	behind := func() time.Time { return time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC) }
	stop := c.follow(t, dir, Following{now: behind})
	c.await(t, dir)
	c.put(t, "a", "2", client.PutOptions{})
	c.await(t, dir)
	stop()

	defer c.follow(t, dir, Following{now: behind, BaseEvery: 10 * time.Millisecond})()
	for until := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		if all, _ := List(t.Context(), dir); len(all) > 1 {
			return
		} else if time.Now().After(until) {
			t.Fatal("no second base was written")
		}
	}
}
