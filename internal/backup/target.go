package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/quorate-db/quorate/internal/atomicfile"
)

// Target is a place for backups. Its files are small enough to be held in memory, and are never
// changed. Names have one directory, as in "base/name".
type Target interface {
	// Get returns a whole file. If there is none, the error is fs.ErrNotExist.
	Get(ctx context.Context, name string) ([]byte, error)
	// Put writes a file. After a failure, it may be there in part.
	Put(ctx context.Context, name string, data []byte) error
	// Delete removes a file if it exists.
	Delete(ctx context.Context, name string) error
	// List returns the names in a directory in order, without the directory. There may be none.
	// A list that may be incomplete is an error.
	List(ctx context.Context, dir string) ([]string, error)
	// String names the target in messages.
	String() string
}

// OpenTarget returns the target that a command line names: a directory, http(s)://host/path or
// s3://bucket/prefix. It reads credentials from the environment and sends no request.
func OpenTarget(name string, env func(string) string) (Target, error) {
	scheme, _, isURL := strings.Cut(name, "://")
	if !isURL {
		return directory(filepath.Clean(name)), nil
	}
	u, err := url.Parse(name)
	if err != nil {
		return nil, fmt.Errorf("the target is not a valid URL: %w", errors.Unwrap(err)) // without the URL, which may hold a password
	}
	switch scheme {
	case "s3":
		return openBucket(u, env)
	case "http", "https":
		if _, has := u.User.Password(); u.User != nil && !has {
			u.User = url.UserPassword(u.User.Username(), env("QUORATE_BACKUP_PASSWORD"))
		}
		return newWeb(u), nil
	default:
		return nil, fmt.Errorf("%s: want a directory, https://host/path or s3://bucket/prefix", name)
	}
}

// directory is a Target on a local disk.
type directory string

func (d directory) String() string { return string(d) }

func (d directory) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

func (d directory) Get(_ context.Context, name string) ([]byte, error) {
	return os.ReadFile(d.path(name))
}

func (d directory) Put(_ context.Context, name string, data []byte) error {
	path := d.path(name)
	err := atomicfile.Write(path, data)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(path)
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	return errors.Join(atomicfile.Write(path, data), atomicfile.SyncDir(string(d)), atomicfile.SyncDir(filepath.Dir(string(d))))
}

func (d directory) Delete(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d directory) List(_ context.Context, dir string) (names []string, err error) {
	entries, err := os.ReadDir(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") { // left by an interrupted Put
			names = append(names, e.Name())
		}
	}
	return names, err
}
