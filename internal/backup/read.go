package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"github.com/quorate-db/quorate/kv"
)

// readAhead is how many files are fetched at once.
const readAhead = 4

var (
	errMissing = errors.New("missing")
	errDamaged = errors.New("damaged: its SHA-256 is wrong")
	errFormat  = errors.New("use the release that wrote it")
)

// part is a file, and what of it belongs to a backup: the lines above one version up to another.
type part struct {
	path           string
	sum            string // the beginning of its SHA-256
	keys           int64  // how many lines it has, -1 if that is unknown
	after, through kv.Version
	changes        changes // what its name says; zero in a base
}

func (f *part) encrypted() bool { return strings.HasSuffix(f.path, encryptedExt) }

// parts returns the files of a backup. Those of the base come first.
func (b *Backup) parts() (all []part) {
	for _, f := range b.Files {
		all = append(all, part{path: baseDir + "/" + f.Name, sum: f.Sum, keys: f.Keys, through: b.Version})
	}
	after := b.Version
	for _, c := range b.changes {
		all = append(all, part{path: changesDir + "/" + c.name, sum: c.sum, keys: -1, after: after, through: min(c.to, b.Through), changes: c})
		after = c.to
	}
	return all
}

// read calls use with the content of each file, or with the reason why there is none. It ends with
// the first error that use returns.
func (b *Backup) read(ctx context.Context, use func(part, []byte, error) error) error {
	type content struct {
		data []byte
		err  error
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	parts := b.parts()
	var fetching []chan content
	for i, f := range parts {
		for next := i + len(fetching); next < min(i+readAhead, len(parts)); next++ {
			fetched := make(chan content, 1)
			fetching = append(fetching, fetched)
			calls.Go(func() {
				data, err := b.fetch(ctx, parts[next])
				fetched <- content{data, err}
			})
		}
		c := <-fetching[0]
		fetching = fetching[1:]
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := use(f, c.data, c.err); err != nil {
			return err
		}
	}
	return nil
}

// fetch reads a file and checks its sum. It decrypts it unless the backup is locked.
func (b *Backup) fetch(ctx context.Context, f part) ([]byte, error) {
	data, err := get(ctx, b.target, f.path)
	if err == nil && (f.sum == "" || !strings.HasPrefix(sumOf(data), f.sum)) {
		return nil, fmt.Errorf("%s in %s is %w", f.path, b.target, errDamaged)
	}
	if err == nil && f.encrypted() && len(b.identities) > 0 {
		if data, err = b.identities.decrypt(data); err != nil {
			return nil, fmt.Errorf("%s in %s: %w", f.path, b.target, err)
		}
	}
	return data, err
}

// get reads a file that must exist.
func get(ctx context.Context, t Target, path string) ([]byte, error) {
	data, err := t.Get(ctx, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s in %s is %w", path, t, errMissing)
	}
	return data, err
}

// unpack calls each with the lines that belong to the backup, and returns the file's header.
func (f *part) unpack(data []byte, each func(*line) error) (header, error) {
	newest := formatRules
	if f.encrypted() {
		newest = formatEncrypted
	}
	h, lines, err := unpack(data, newest, func(l *line) error {
		if l.Version <= f.after || l.Version > f.through {
			return nil
		}
		return each(l)
	})
	if err == nil && f.keys >= 0 && lines != f.keys {
		err = fmt.Errorf("damaged: it has %d keys instead of %d", lines, f.keys)
	}
	if c := f.changes; err == nil && c.encrypted() && (h.Cluster != c.cluster || h.From != c.from || h.To != c.to) {
		err = fmt.Errorf("its content does not match its name: %w", errAltered)
	}
	if err != nil {
		return h, fmt.Errorf("%s: %w", f.path, err)
	}
	return h, nil
}
