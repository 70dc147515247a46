// Package atomicfile writes files as a whole.
package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// Write replaces a file, or creates it, for its owner alone. After a crash, the file has either the
// old content or the new.
func Write(path string, data []byte) error {
	return Stream(path, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Stream is Write for content that fill writes. If fill fails, the file stays as it was.
func Stream(path string, fill func(io.Writer) error) error {
	part, err := os.CreateTemp(filepath.Dir(path), ".new-*") // with mode 0600
	if err != nil {
		return err
	}
	err = errors.Join(fill(part), part.Sync(), part.Close())
	if err == nil {
		err = os.Rename(part.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(part.Name()))
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir writes the names in a directory to disk: those of new, renamed and removed files.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
