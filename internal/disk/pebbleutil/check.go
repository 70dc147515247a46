package pebbleutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Tables returns the tables by the path of their file. A file has several after an excise.
func Tables(db *pebble.DB, fsys vfs.FS, dir string) (map[string][]pebble.SSTableInfo, error) {
	levels, err := db.SSTables()
	byFile := map[string][]pebble.SSTableInfo{}
	for _, t := range slices.Concat(levels...) {
		path := fsys.PathJoin(dir, t.BackingSSTNum.String()+".sst")
		byFile[path] = append(byFile[path], t)
	}
	return byFile, err
}

// ReadTable opens a table for read. It calls pace with the size of each read from the file, and stops at
// its first error.
func ReadTable(opts *pebble.Options, path string, pace func(bytes int) error, read func(*sstable.Reader) error) error {
	f, err := opts.FS.Open(path)
	if err != nil {
		return err
	}
	source, err := sstable.NewSimpleReadable(pacedFile{f, pace})
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), source, opts.MakeReaderOptions())
	if err != nil {
		return errors.Join(err, source.Close())
	}
	return errors.Join(read(r), r.Close())
}

type pacedFile struct {
	vfs.File
	pace func(bytes int) error
}

func (f pacedFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.pace(len(p)); err != nil {
		return 0, err
	}
	return f.File.ReadAt(p, off)
}

const (
	// Pebble may be appending to a manifest, or replacing it. So it counts as damaged only after
	// several attempts.
	metadataAttempts = 3
	metadataPause    = 100 * time.Millisecond
)

// CheckMetadata returns an error if the manifest or the options file in dir is damaged. Pebble reads them
// only when it opens the database.
func CheckMetadata(fsys vfs.FS, dir string) error {
	err := readMetadata(fsys, dir)
	for attempt := 1; err != nil && attempt < metadataAttempts; attempt++ {
		time.Sleep(metadataPause)
		err = readMetadata(fsys, dir)
	}
	return err
}

func readMetadata(fsys vfs.FS, dir string) error {
	desc, err := pebble.Peek(dir, fsys)
	if err != nil {
		return err
	}
	if !desc.Exists {
		return fmt.Errorf("the marker of the manifest in %s: %w", dir, fs.ErrNotExist)
	}
	if err := readFile(fsys, desc.ManifestFilename, readManifest); err != nil || desc.OptionsFilename == "" {
		return err
	}
	return readFile(fsys, desc.OptionsFilename, func(r io.Reader) error {
		text, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		return new(pebble.Options).Parse(string(text), &pebble.ParseHooks{
			NewComparer: func(string) (*pebble.Comparer, error) { return pebble.DefaultComparer, nil },
			SkipUnknown: func(string, string) bool { return true },
		})
	})
}

func readFile(fsys vfs.FS, path string, read func(io.Reader) error) error {
	f, err := fsys.Open(path)
	if err != nil {
		return err
	}
	if err := errors.Join(read(f), f.Close()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func readManifest(file io.Reader) error {
	records := record.NewReader(file, 0)
	for n := 0; ; n++ {
		r, err := records.Next()
		if err == io.EOF && n > 0 {
			return nil
		}
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			return err
		}
	}
}

// Unreadable reports whether err means that a file does not return what was written to it. A disk
// answers EIO for a bad block.
func Unreadable(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO)
}
