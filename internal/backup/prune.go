package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// unfinishedAge is how long files without an index stay: a backup of any cluster may still be writing
// them. One that takes even longer fails, because it checks its files at the end.
const unfinishedAge = 24 * time.Hour

// Retention says what Prune keeps of one cluster's backups. The zero value keeps everything.
type Retention struct {
	Cluster string        // "" = the only one in the target
	Count   int           // this many bases
	Age     time.Duration // what it takes to restore any moment since then
}

// Prune removes the bases of a cluster that are no longer to be kept, and its changes before the
// oldest one left. A base whose index cannot be read is neither counted nor removed.
func Prune(ctx context.Context, t Target, keep Retention) error {
	if keep.Count == 0 && keep.Age == 0 {
		return nil
	}
	c, err := readCatalog(ctx, t)
	if err != nil {
		return err
	}
	if keep.Cluster == "" {
		if keep.Cluster, err = c.only(c.bases); err != nil {
			return err
		}
	}
	bases := c.of(keep.Cluster)
	begin := kv.VersionAt(time.Now().Add(-keep.Age).UnixMilli())
	whole := 0
	for i, b := range slices.Backward(bases) {
		if !c.hasFiles(b) {
			continue
		}
		if whole++; whole == keep.Count || keep.Age > 0 && b.Version <= begin {
			if err := c.remove(ctx, bases[:i], func(f changes) bool { return f.cluster == b.Cluster && f.to <= b.Version }); err != nil {
				return err
			}
			return c.removeUnfinished(ctx, b.Version)
		}
	}
	return nil
}

// Remove removes all bases and changes of one cluster. It calls confirm with the bases before it
// changes anything.
func Remove(ctx context.Context, t Target, cluster string, confirm func([]*Backup) error) error {
	c, err := readCatalog(ctx, t)
	if err != nil {
		return err
	}
	bases, its := c.of(cluster), func(f changes) bool { return f.cluster == cluster }
	if len(bases) == 0 && !slices.ContainsFunc(c.changes, its) {
		return c.unknown(cluster)
	}
	for _, b := range bases {
		b.follow(c.changes, 0)
	}
	if err := confirm(bases); err != nil {
		return err
	}
	return c.remove(ctx, bases, its)
}

// hasFiles reports whether the target lists all files of a base.
func (c *catalog) hasFiles(b *Backup) bool {
	return !slices.ContainsFunc(b.allFiles(), func(f File) bool {
		_, found := slices.BinarySearch(c.files, f.Name)
		return !found
	})
}

// indexOf returns the name of the index to which a file in baseDir belongs, "" if it is not a part
// of a base.
func indexOf(name string) string {
	end := strings.LastIndexByte(name, '-')
	if end < 0 || baseVersion(name) == 0 || !strings.HasSuffix(name, fileExt) && !strings.HasSuffix(name, encryptedExt) {
		return ""
	}
	return name[:end] + indexExt
}

// remove removes bases, and then the files of changes that are obsolete.
func (c *catalog) remove(ctx context.Context, bases []*Backup, obsolete func(changes) bool) error {
	var paths []string
	for _, b := range bases {
		// The index goes first, so that a base that is removed in part is not taken for a whole one.
		paths = append(paths, baseDir+"/"+b.name)
		for _, name := range c.files {
			if indexOf(name) == b.name {
				paths = append(paths, baseDir+"/"+name)
			}
		}
	}
	for _, f := range c.changes {
		if obsolete(f) {
			paths = append(paths, changesDir+"/"+f.name)
		}
	}
	for _, path := range paths {
		if err := c.target.Delete(ctx, path); err != nil {
			return err
		}
	}
	return nil
}

// removeUnfinished removes files of keys that have no index and are older than a version.
func (c *catalog) removeUnfinished(ctx context.Context, before kv.Version) error {
	before = min(before, kv.VersionAt(time.Now().Add(-unfinishedAge).UnixMilli()))
	for _, name := range c.files {
		index := indexOf(name)
		if _, listed := slices.BinarySearch(c.files, index); index == "" || listed || baseVersion(name) >= before {
			continue
		}
		_, err := c.target.Get(ctx, baseDir+"/"+index) // a list alone is too little proof to delete data
		if errors.Is(err, fs.ErrNotExist) {
			err = c.target.Delete(ctx, baseDir+"/"+name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
