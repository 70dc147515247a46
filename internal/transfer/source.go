package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

// Source is a file that can be read several times.
type Source struct {
	name     string
	content  scratch
	size     int64
	file     *os.File // the content, unless that is a copy
	modified time.Time
}

// Open opens a file. If it is a pipe, Open reads it to its end, like Spool.
func Open(path string) (*Source, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && info.Mode().IsRegular() {
		return &Source{name: path, content: file, size: info.Size(), file: file, modified: info.ModTime()}, nil
	}
	defer file.Close()
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, fmt.Errorf("%s is a directory: name a file, or use 'quorate restore' for a backup", path)
	}
	return Spool(path, file)
}

// Spool copies a stream to temporary storage.
func Spool(name string, r io.Reader) (*Source, error) {
	copied, err := newScratch()
	if err != nil {
		return nil, err
	}
	size, err := io.Copy(copied, r)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("copy %s to a temporary file (TMPDIR names the directory): %w", name, err), copied.Close())
	}
	return &Source{name: name, content: copied, size: size}, nil
}

// Close closes the file.
func (s *Source) Close() error { return s.content.Close() }

// bytes returns a reader of the file from its beginning, which fails when ctx ends.
func (s *Source) bytes(ctx context.Context) io.Reader {
	return &contextReader{ctx, io.NewSectionReader(s.content, 0, s.size)}
}

// unchanged returns an error if the file was written since it was opened.
func (s *Source) unchanged() error {
	if s.file == nil {
		return nil
	}
	now, err := s.file.Stat()
	if err == nil && (now.Size() != s.size || !now.ModTime().Equal(s.modified)) {
		err = fmt.Errorf("%s has changed while it was read", s.name)
	}
	return err
}

type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
