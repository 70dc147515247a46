package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
)

// Source is a file that can be read several times.
type Source struct {
	name   string
	file   *os.File
	opened os.FileInfo
}

// Open opens a file. If it is a pipe, Open reads it to its end, like Spool.
func Open(path string) (*Source, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && info.Mode().IsRegular() {
		return &Source{name: path, file: file, opened: info}, nil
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

// Spool copies a stream to a temporary file.
func Spool(name string, r io.Reader) (*Source, error) {
	file, err := scratchFile()
	if err != nil {
		return nil, err
	}
	s := &Source{name: name, file: file}
	if _, err = io.Copy(file, r); err == nil {
		s.opened, err = file.Stat()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("copy %s to a temporary file (TMPDIR names the directory): %w", name, err), file.Close())
	}
	return s, nil
}

// scratchFile returns a file without a name, which disappears even if the process is killed.
func scratchFile() (*os.File, error) {
	file, err := os.CreateTemp("", "quorate-import-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary file (TMPDIR names the directory): %w", err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// Close closes the file.
func (s *Source) Close() error { return s.file.Close() }

// bytes returns a reader of the file from its beginning, which fails when ctx ends.
func (s *Source) bytes(ctx context.Context) io.Reader {
	return &contextReader{ctx, io.NewSectionReader(s.file, 0, s.opened.Size())}
}

// unchanged returns an error if the file was written since it was opened.
func (s *Source) unchanged() error {
	now, err := s.file.Stat()
	if err == nil && (now.Size() != s.opened.Size() || !now.ModTime().Equal(s.opened.ModTime())) {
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
