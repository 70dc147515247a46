package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

// readersMax is how many ranges are read at once.
const readersMax = 4

// writer writes one base.
type writer struct {
	client   *client.Client
	target   Target
	to       Recipients
	id       string
	progress *Progress
	strays   atomic.Bool // a key does not fit the keyspaces

	mu    sync.Mutex
	index Index    // Files, Keys and Bytes guarded by mu
	names []string // of its files; guarded by mu
}

// Write writes all keys of a cluster, as they were at one moment. If it fails, the unfinished
// backup is removed.
func Write(ctx context.Context, c *client.Client, t Target, p *Progress) (*Backup, error) {
	return WriteFor(ctx, c, t, Recipients{}, p)
}

// WriteFor is Write for a backup that only the recipients can read, if there are any.
func WriteFor(ctx context.Context, c *client.Client, t Target, to Recipients, p *Progress) (*Backup, error) {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	for tries := 1; ; tries++ {
		b, err := writeBase(ctx, c, cluster.ID, t, to, p)
		if !errors.Is(err, errKeyspacesChanged) || tries == 3 {
			return b, err
		}
		p.Total.Store(0)
		p.Done.Store(0)
	}
}

// writeBase writes a base of the cluster with an id, and fails if the client reaches another one.
func writeBase(ctx context.Context, c *client.Client, cluster string, t Target, to Recipients, p *Progress) (*Backup, error) {
	if err := keepEncrypted(ctx, t, cluster, to); err != nil {
		return nil, err
	}
	ranges, err := rangesOf(ctx, c, p)
	if err != nil {
		return nil, err
	}
	keyspaces, err := readKeyspaces(ctx, c)
	if err != nil {
		return nil, err
	}
	first, err := fetch(ctx, c, client.Range{Snapshot: true, Limit: 1, KeysOnly: true}, "")
	if err == nil {
		err = checkKeyspaces(ctx, c, keyspaces) // so they are those at the backup's version
	}
	if err != nil {
		return nil, err
	}
	rules, err := readRules(ctx, c)
	if err != nil {
		return nil, err
	}
	w := &writer{client: c, target: t, to: to, id: fmt.Sprintf("%020d-%s", first.At, random()), progress: p}
	w.index = Index{Format: formatKeys, Cluster: cluster, Version: first.At, Rules: rules, Keyspaces: keyspaces}
	if !to.none() {
		w.index.Format, w.index.RecipientsID, w.index.KeyspacesID = formatEncrypted, to.id, keyspacesID(keyspaces)
	} else if rules != nil || keyspaces != nil {
		w.index.Format = formatRules
	}
	if err := w.write(ctx, ranges); err != nil {
		return nil, errors.Join(err, w.remove(ctx))
	}
	return &Backup{Index: w.index, Through: first.At, target: t, name: w.id + indexExt}, nil
}

// remove removes an unfinished backup, also after ctx has ended.
func (w *writer) remove(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	for _, name := range slices.Backward(w.names) {
		err = errors.Join(err, w.target.Delete(ctx, baseDir+"/"+name))
	}
	return err
}

// rangesOf cuts the key space where shards begin. If shards change later, the ranges still cover
// all keys.
func rangesOf(ctx context.Context, c *client.Client, p *Progress) ([]client.Range, error) {
	shards, err := c.Shards(ctx)
	if err != nil {
		return nil, err
	}
	bounds := []string{""}
	for i := range shards {
		bounds = append(bounds, shards[i].Start)
		p.Total.Add(shards[i].Keys)
	}
	slices.Sort(bounds)
	bounds = slices.Compact(bounds)
	ranges := make([]client.Range, len(bounds))
	for i, start := range bounds {
		ranges[i] = client.Range{Start: start, PageItems: kv.ScanItemsMax}
		if i+1 < len(bounds) {
			ranges[i].End = bounds[i+1]
		}
	}
	return ranges, nil
}

func (w *writer) write(ctx context.Context, ranges []client.Range) error {
	config, err := w.client.ClusterConfig(ctx)
	if err != nil {
		return err
	}
	began, history := time.Now(), time.Duration(config.History)
	work := make(chan client.Range)
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(work)
		for _, r := range ranges {
			r.Read.At = w.index.Version
			select {
			case work <- r:
			case <-groupCtx.Done():
				return groupCtx.Err()
			}
		}
		return nil
	})
	for range min(readersMax, len(ranges)) {
		group.Go(func() error { return w.read(groupCtx, work) })
	}
	if err := group.Wait(); err != nil {
		if client.CodeOf(err) == kv.CodeVersionTooOld {
			return w.tooSlow(time.Since(began), history)
		}
		return err
	}
	return w.finish(ctx)
}

// tooSlow returns the error of a backup that lasted longer than old versions are kept. It
// estimates from the progress how long the next one will take.
func (w *writer) tooSlow(took, history time.Duration) error {
	share := float64(w.progress.Done.Load()+1) / float64(max(w.progress.Total.Load(), w.progress.Done.Load())+1)
	need := max(2*history, time.Duration(2*float64(took)/share))
	need = min(need.Truncate(time.Minute)+time.Minute, kv.HistoryMax)
	return fmt.Errorf("the backup took longer than the cluster keeps old versions (%s): run 'quorate config set history=%s', then start again",
		kv.Duration(history), kv.Duration(need))
}

// read writes ranges to files until there are no more.
func (w *writer) read(ctx context.Context, work <-chan client.Range) error {
	out := newPacker()
	for r := range work {
		for cursor := ""; ; {
			p, err := fetch(ctx, w.client, r, cursor)
			if err != nil {
				return err
			}
			for i := range p.Items {
				item := &p.Items[i]
				if !belongs(item.Key, item.Revision, w.index.Keyspaces) {
					w.strays.Store(true)
				}
				if err := out.add(lineOf(item), item); err != nil {
					return err
				}
			}
			w.progress.Done.Add(int64(len(p.Items)))
			if out.full() {
				if err := w.put(ctx, out); err != nil {
					return err
				}
				out = newPacker()
			}
			if cursor = p.Next; cursor == "" {
				break
			}
		}
	}
	if out.keys == 0 {
		return nil
	}
	return w.put(ctx, out)
}

// put writes a file.
func (w *writer) put(ctx context.Context, p *packer) error {
	data, err := p.finish()
	if err == nil {
		data, err = w.to.encrypt(data)
	}
	if err != nil {
		return err
	}
	w.mu.Lock()
	f := File{Name: fmt.Sprintf("%s-%04d%s", w.id, len(w.names)+1, fileExt+w.to.ext()), Size: int64(len(data)), Keys: p.keys, Sum: sumOf(data)}
	w.names = append(w.names, f.Name)
	w.index.Files = append(w.index.Files, f)
	w.index.Keys += p.keys
	w.index.Bytes += p.bytes
	w.mu.Unlock()
	return w.target.Put(ctx, baseDir+"/"+f.Name, data)
}

// encryptIndex writes the encrypted copy of the index, and leaves what stays readable.
func (w *writer) encryptIndex(ctx context.Context) error {
	data, err := w.index.encode()
	if err == nil {
		data, err = w.to.encrypt(data)
	}
	if err != nil {
		return err
	}
	f := File{Name: w.id + "-index" + indexExt + encryptedExt, Size: int64(len(data)), Sum: sumOf(data)}
	w.names, w.index = append(w.names, f.Name), w.index.public(f)
	return w.target.Put(ctx, baseDir+"/"+f.Name, data)
}

// finish writes the index, which makes the backup complete.
func (w *writer) finish(ctx context.Context) error {
	if err := checkCluster(ctx, w.client, w.index.Cluster); err != nil {
		return err
	}
	// A shard changes before the list of keyspaces does. If the list has not followed, the keys are still
	// worth a backup.
	if w.strays.Load() {
		if err := checkKeyspaces(ctx, w.client, w.index.Keyspaces); err != nil {
			return err
		}
	}
	if !w.to.none() {
		if err := w.encryptIndex(ctx); err != nil {
			return err
		}
	}
	data, err := w.index.encode()
	if err != nil {
		return err
	}
	name := w.id + indexExt
	w.names = append(w.names, name)
	if err := w.target.Put(ctx, baseDir+"/"+name, data); err != nil {
		return err
	}
	listed, err := w.target.List(ctx, baseDir)
	if err != nil {
		return err
	}
	for _, name := range w.names {
		if _, found := slices.BinarySearch(listed, name); !found {
			return fmt.Errorf("%s does not list the file %s/%s that was written to it", w.target, baseDir, name)
		}
	}
	return nil
}

// errReplaced is returned when the nodes of another cluster answer during a backup.
var errReplaced = errors.New("the cluster was replaced")

func replaced(old, now string) error {
	return fmt.Errorf("%w: the backup began with cluster %s, and cluster %s answers now; start again to back up that one", errReplaced, old, now)
}

// checkCluster returns an error unless the client still reaches the cluster with an id. Writers
// call it after they have read from the cluster, and before they store anything under that id.
func checkCluster(ctx context.Context, c *client.Client, id string) error {
	return bulk.Patiently(ctx, func() error {
		now, err := c.Cluster(ctx)
		if err == nil && now.ID != id {
			return replaced(id, now.ID)
		}
		return err
	})
}
