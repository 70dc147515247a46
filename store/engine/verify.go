package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/disk/pebbleutil"
	"github.com/quorate-db/quorate/internal/reread"
	"github.com/quorate-db/quorate/internal/staging"
)

// Verifier is an Engine that can find damage in its files, and get rid of it. The engine of
// OpenPebble is one.
type Verifier interface {
	// Verify reads every table from the disk, not from a cache, and checks it. It calls pace with
	// the size of each read, and stops at its first error. Damaged returns what was found.
	Verify(pace func(bytes int) error) error
	// Damaged returns the damage that Verify, reads and compactions have met and that is still there.
	// While it is called regularly, compactions go on beside that damage.
	Damaged() ([]Damage, error)
	// Excise removes all keys that a damage may hide, without reading them, also from snapshots. In
	// the same step it adds the keys of an ingestion, which may be nil. Both are durable at once (E4).
	Excise(d Damage, with Ingestion) error
}

// Damage is a part of a table that cannot be read.
type Damage struct {
	File       string
	Start, End []byte // the keys that it may hide lie in [Start, End)
	Err        error  // wraps ErrCorrupt
}

// Brief returns an error that wraps err, and has only the first line of its text. Pebble's errors
// continue with details for its developers.
func Brief(err error) error { return brief{err} }

type brief struct{ error }

func (b brief) Error() string {
	line, _, _ := strings.Cut(b.error.Error(), "\n")
	return line
}

func (b brief) Unwrap() error { return b.error }

// CheckManifest returns ErrCorrupt if a directory of Pebble's has tables, but no marker that names their
// list. Pebble would create an empty database there, and remove them.
func CheckManifest(fsys FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".sst") }) &&
		!slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, pebbleutil.MarkerPrefix+"manifest.") }) {
		return fmt.Errorf("%w: %s has tables, but no marker of its manifest", ErrCorrupt, dir)
	}
	return nil
}

// rereadEvery is how often tables are read again in which the disk has returned an error.
const rereadEvery = 5 * time.Second

// suspects are the files in which something failed its checksum, or could not be read.
type suspects struct {
	mu    sync.Mutex
	files map[string]bool
	// all: a compaction has met a wrong checksum, and Pebble does not say in which file.
	all bool
	// located has the result of looking at a table of a suspect file; nil if its part is whole.
	located map[pebble.TableNum]*Damage
	reread  time.Time // when read errors were last forgotten
}

// watchedFS makes a table a suspect if the disk cannot read it. Pebble reports only wrong checksums.
type watchedFS struct {
	FS
	suspects *suspects
}

func (w watchedFS) note(name string, err error) {
	if err != nil && reread.MayPass(err) && pebbleutil.HoldsData(name) {
		w.suspects.add(name)
	}
}

func (w watchedFS) Open(name string, opts ...vfs.OpenOption) (File, error) {
	f, err := w.FS.Open(name, opts...)
	if w.note(name, err); err != nil {
		return nil, err
	}
	return watchedFile{f, w, name}, nil
}

// Unwrap implements vfs.FS.
func (w watchedFS) Unwrap() FS { return w.FS }

type watchedFile struct {
	File
	fs   watchedFS
	name string
}

func (f watchedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	f.fs.note(f.name, err)
	return n, err
}

// add reports whether the file is a new suspect.
func (s *suspects) add(path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files = map[string]bool{}
	}
	known := s.files[path]
	s.files[path] = true
	maps.DeleteFunc(s.located, func(_ pebble.TableNum, d *Damage) bool { return d == nil })
	return !known
}

// failed takes the error of a flush or compaction.
func (s *suspects) failed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := len(s.files) > 0 && len(s.located) == 0 // they are about to be looked at
	for _, d := range s.located {
		known = known || d != nil
	}
	s.all = s.all || pebbleutil.Unreadable(err) && !reread.MayPass(err) && !known
}

// tables returns the tables by the path of their file. A file has several after an Excise.
func (e *pebbleEngine) tables() (map[string][]pebble.SSTableInfo, error) {
	byFile, err := pebbleutil.Tables(e.db, e.opts.FS, e.dir)
	return byFile, asCorrupt(err)
}

func (e *pebbleEngine) Verify(pace func(bytes int) error) error {
	byFile, err := e.tables()
	if err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(byFile)) {
		var stopped error
		err := e.readTable(path, func(n int) error { stopped = pace(n); return stopped }, (*sstable.Reader).ValidateBlockChecksums)
		switch {
		case stopped != nil:
			return stopped
		case errors.Is(err, ErrCorrupt): // or a compaction has removed it; Damaged knows
			e.suspects.add(path)
		case err != nil:
			return err
		}
	}
	return nil
}

// readTable opens a table without the cache. A missing file is damage.
func (e *pebbleEngine) readTable(path string, pace func(bytes int) error, read func(*sstable.Reader) error) error {
	err := pebbleutil.ReadTable(e.opts, path, pace, read)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return asCorrupt(err)
}

func unpaced(int) error { return nil }

func (e *pebbleEngine) Damaged() ([]Damage, error) {
	damage, err := e.damaged()
	if err != nil {
		return nil, err
	}
	if err := e.isolate(damage); err != nil {
		e.log.Warn("cannot keep compactions away from a damaged table", "err", Brief(err))
	}
	return damage, nil
}

func (e *pebbleEngine) damaged() ([]Damage, error) {
	s := &e.suspects
	s.mu.Lock()
	all := s.all
	s.all = false
	s.mu.Unlock()
	if all {
		if err := e.Verify(unpaced); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	if time.Since(s.reread) >= rereadEvery {
		s.reread = time.Now()
		maps.DeleteFunc(s.located, func(_ pebble.TableNum, d *Damage) bool { return d != nil && reread.MayPass(d.Err) })
	}
	files, known := maps.Clone(s.files), maps.Clone(s.located)
	s.mu.Unlock()
	if len(files) == 0 {
		return nil, nil
	}
	before, err := e.tables()
	if err != nil {
		return nil, err
	}
	located := map[pebble.TableNum]*Damage{}
	for path := range files {
		for _, t := range before[path] {
			d, ok := known[t.FileNum]
			if !ok {
				d = e.locate(path, t)
			}
			located[t.FileNum] = d
		}
	}
	after, err := e.tables() // a file that a compaction has removed meanwhile is not missing
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.located = located
	maps.DeleteFunc(s.files, func(path string, _ bool) bool { return after[path] == nil })
	var out []Damage
	for _, path := range slices.Sorted(maps.Keys(s.files)) {
		for _, t := range after[path] {
			if d := located[t.FileNum]; d != nil {
				out = append(out, *d)
			}
		}
	}
	return out, nil
}

// locate returns the damage of a table, nil if it has none. It reads from both ends up to the first
// error. The last keys that it could read count as damaged, so that Excise need not look for its
// bounds in a bad block.
func (e *pebbleEngine) locate(path string, t pebble.SSTableInfo) *Damage {
	first, last := t.Smallest.UserKey, t.Largest.UserKey
	err := e.readTable(path, unpaced, func(r *sstable.Reader) error {
		lower, upper := first, e.after(last)
		reached, err := scanTable(r, lower, upper, true)
		if err != nil {
			if reached != nil {
				first = reached
			}
			if reached, again := scanTable(r, lower, upper, false); again != nil && reached != nil {
				last = reached
			}
			return err
		}
		if _, err := scanTable(r, nil, nil, true); err != nil {
			return nil // in a part of the file that was excised
		}
		return r.ValidateBlockChecksums() // filters and other blocks that concern all keys
	})
	if !errors.Is(err, ErrCorrupt) {
		return nil
	}
	if bytes.Compare(first, last) > 0 { // the disk fails only at times
		first, last = t.Smallest.UserKey, t.Largest.UserKey
	}
	return &Damage{File: path, Start: bytes.Clone(first[:e.opts.Comparer.Split(first)]), End: e.after(last), Err: Brief(err)}
}

// after returns the least key without a suffix above all keys with the prefix of key.
func (e *pebbleEngine) after(key []byte) []byte {
	return e.opts.Comparer.ImmediateSuccessor(nil, key[:e.opts.Comparer.Split(key)])
}

// scanTable reads the keys of a table in [lower, upper), and returns the last one that it reached.
func scanTable(r *sstable.Reader, lower, upper []byte, forward bool) (reached []byte, err error) {
	it, err := r.NewIter(sstable.NoTransforms, lower, upper, sstable.AssertNoBlobHandles)
	if err != nil {
		return nil, err
	}
	step, at := it.Next, it.SeekGE(lower, 0)
	if !forward {
		step, at = it.Prev, it.SeekLT(upper, 0)
	}
	for ; at != nil; at = step() {
		reached = append(reached[:0], at.K.UserKey...)
	}
	err = it.Error()
	_ = it.Close() // returns the same error
	return reached, err
}

func (e *pebbleEngine) Excise(d Damage, with Ingestion) error {
	span := pebble.KeyRange{Start: d.Start, End: d.End}
	var in *ingestion
	if staged, ok := with.(*staging.Ingestion); ok {
		in, _ = staged.Writer.(*ingestion)
	}
	if in == nil || in.last == nil {
		return asCorrupt(e.db.Excise(context.Background(), span))
	}
	if in.failure == nil && in.w != nil {
		in.failure = in.finishTable()
	}
	if in.failure != nil {
		return in.failure
	}
	_, err := e.db.IngestAndExcise(context.Background(), in.tables.Paths, nil, nil, span)
	in.done = err == nil
	return asCorrupt(err)
}
