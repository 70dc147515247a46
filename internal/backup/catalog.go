package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/kv"
)

// indexReadersMax is how many indexes are fetched at once.
const indexReadersMax = 8

// ErrSeveralClusters is returned by Open and Prune if a target has backups of several clusters,
// and the caller has not chosen one.
var ErrSeveralClusters = errors.New("backups of several clusters")

// catalog is what a target holds.
type catalog struct {
	target     Target
	files      []string  // all names in baseDir, in order
	bases      []*Backup // the oldest first, without their changes
	unreadable []unreadable
	changes    []changes
}

// unreadable is an index that is damaged or has an unknown format. Its cluster is unknown.
type unreadable struct {
	name string
	err  error
}

// readCatalog lists a target and reads all its indexes.
func readCatalog(ctx context.Context, t Target) (c *catalog, err error) {
	c = &catalog{target: t}
	if c.files, err = t.List(ctx, baseDir); err != nil {
		return nil, err
	}
	if c.changes, err = listChanges(ctx, t); err != nil {
		return nil, err
	}
	names := slices.DeleteFunc(slices.Clone(c.files), func(name string) bool {
		return !strings.HasSuffix(name, indexExt) || baseVersion(name) == 0
	})
	bases, errs := make([]*Backup, len(names)), make([]error, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(indexReadersMax)
	for i, name := range names {
		group.Go(func() (err error) {
			bases[i], err = readIndex(ctx, t, name)
			if errors.Is(err, errDamaged) || errors.Is(err, errMissing) || errors.Is(err, errFormat) || errors.Is(err, errAltered) {
				errs[i], err = err, nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	for i, name := range names {
		if errs[i] != nil {
			c.unreadable = append(c.unreadable, unreadable{name, errs[i]})
		} else {
			c.bases = append(c.bases, bases[i])
		}
	}
	return c, nil
}

func readIndex(ctx context.Context, t Target, name string) (*Backup, error) {
	path := baseDir + "/" + name
	data, err := get(ctx, t, path)
	if err != nil {
		return nil, err
	}
	b := &Backup{target: t, name: name}
	if json.Unmarshal(data, &b.Index) != nil || sumOf(bytes.Replace(data, []byte(b.Sum), nil, 1)) != b.Sum || b.Version != baseVersion(name) {
		return nil, fmt.Errorf("%s in %s is %w", path, t, errDamaged)
	}
	if b.Format < formatKeys || b.Format > formatEncrypted {
		return nil, fmt.Errorf("%s in %s has format %d, this release reads up to %d: %w", path, t, b.Format, formatEncrypted, errFormat)
	}
	if encrypted := b.Format == formatEncrypted; encrypted != (b.RecipientsID != "") ||
		slices.ContainsFunc(b.allFiles(), func(f File) bool { return strings.HasSuffix(f.Name, encryptedExt) != encrypted }) {
		return nil, fmt.Errorf("%s in %s has files of another format: %w", path, t, errAltered)
	}
	b.Through = b.Version
	return b, nil
}

func (c *catalog) unreadableError() (all error) {
	for _, u := range c.unreadable {
		all = errors.Join(all, u.err)
	}
	return all
}

// of returns the bases of one cluster, the oldest first.
func (c *catalog) of(cluster string) []*Backup {
	return slices.DeleteFunc(slices.Clone(c.bases), func(b *Backup) bool { return b.Cluster != cluster })
}

// newestOfEach returns the newest base of each cluster, the oldest of them first.
func newestOfEach(bases []*Backup) (newest []*Backup) {
	for _, b := range bases {
		newest = append(slices.DeleteFunc(newest, func(o *Backup) bool { return o.Cluster == b.Cluster }), b)
	}
	return newest
}

// describe returns a line for each cluster that has one of the bases.
func describe(bases []*Backup) string {
	var text strings.Builder
	for _, b := range newestOfEach(bases) {
		fmt.Fprintf(&text, "\n  cluster %s: %d keys as of %s", b.Cluster, b.Keys, moment(b.Version))
	}
	return text.String()
}

// Others returns a warning if any of the backups belongs to another cluster, and "" otherwise.
func Others(all []*Backup, cluster string) string {
	others := slices.DeleteFunc(slices.Clone(all), func(b *Backup) bool { return b.Cluster == cluster })
	if len(others) == 0 {
		return ""
	}
	return fmt.Sprintf("warning: this is cluster %s, and %s also has backups of other clusters:%s\n"+
		"They stay until 'quorate backup remove' removes them. Until then, restore and verify need --cluster.",
		cluster, others[0].target, describe(others))
}

// only returns the cluster to which all the bases belong, or "" if there are none.
func (c *catalog) only(bases []*Backup) (string, error) {
	switch newest := newestOfEach(bases); len(newest) {
	case 0:
		return "", nil
	case 1:
		return newest[0].Cluster, nil
	}
	return "", fmt.Errorf("%s has %w; choose one with --cluster:%s", c.target, ErrSeveralClusters, describe(bases))
}

// choose returns the newest base of a cluster at or before a version, 0 = the newest of all.
func (c *catalog) choose(cluster string, at kv.Version) (*Backup, error) {
	all := c.bases
	if cluster != "" {
		all = c.of(cluster)
	}
	fit := slices.DeleteFunc(slices.Clone(all), func(b *Backup) bool { return at != 0 && b.Version > at })
	if i := slices.IndexFunc(fit, func(b *Backup) bool { return b.Version == at }); i >= 0 {
		fit = fit[i:] // the version of a base names its cluster too
	}
	if _, err := c.only(fit); err != nil {
		return nil, err
	}
	var best *Backup
	if len(fit) > 0 {
		best = fit[len(fit)-1]
	}
	for _, u := range slices.Backward(c.unreadable) { // it may be the backup that is wanted
		if v := baseVersion(u.name); (at == 0 || v <= at) && (best == nil || v > best.Version) {
			return nil, u.err
		}
	}
	switch {
	case best != nil:
		return best, nil
	case len(all) > 0:
		return nil, fmt.Errorf("the oldest backup in %s is of %s", c.target, moment(all[0].Version))
	case len(c.bases) > 0:
		return nil, c.unknown(cluster)
	}
	return nil, fmt.Errorf("no complete backup in %s", c.target)
}

// unknown returns the error for a cluster of which the target has nothing.
func (c *catalog) unknown(cluster string) error {
	return fmt.Errorf("%s has no backup of cluster %q%s", c.target, cluster, describe(c.bases))
}

// Open returns the newest backup, or the one that can restore a version. It reads only indexes. If
// backups of several clusters fit, the error is ErrSeveralClusters.
func Open(ctx context.Context, t Target, at kv.Version) (*Backup, error) {
	return OpenCluster(ctx, t, "", at)
}

// OpenCluster is Open for the backups of the cluster with an id; "" = the only one.
func OpenCluster(ctx context.Context, t Target, cluster string, at kv.Version) (*Backup, error) {
	c, err := readCatalog(ctx, t)
	if err != nil {
		return nil, err
	}
	b, err := c.choose(cluster, at)
	if err != nil {
		return nil, err
	}
	if b.follow(c.changes, at); b.Through < at {
		return b, fmt.Errorf("cannot restore the state of %s: the changes after the backup of %s end at %s", moment(at), moment(b.Version), moment(b.Through))
	}
	return b, nil
}

// List returns the backups of all clusters, the oldest first. If some indexes cannot be read, it
// returns the other backups with an error.
func List(ctx context.Context, t Target) ([]*Backup, error) {
	c, err := readCatalog(ctx, t)
	if err != nil {
		return nil, err
	}
	for _, b := range c.bases {
		b.follow(c.changes, 0)
	}
	return c.bases, c.unreadableError()
}
