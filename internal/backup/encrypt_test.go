package backup

import (
	"bytes"
	"encoding/base64"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/quorate-db/quorate/client"
)

func newKey(t *testing.T) (Recipients, Identities) {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	must(t, err)
	to, err := ParseRecipients(key.Recipient().String())
	must(t, err)
	return to, Identities{key}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unlocked(t *testing.T, dir Target, keys Identities) (*Backup, error) {
	b, err := Open(t.Context(), dir, 0)
	if err != nil {
		return nil, err
	}
	return b, b.Unlock(t.Context(), keys)
}

// contents returns the files of a target by name.
func contents(t *testing.T, dir directory) map[string][]byte {
	t.Helper()
	all := map[string][]byte{}
	for _, folder := range []string{baseDir, changesDir} {
		names, err := dir.List(t.Context(), folder)
		must(t, err)
		for _, name := range names {
			all[folder+"/"+name], err = dir.Get(t.Context(), folder+"/"+name)
			must(t, err)
		}
	}
	return all
}

// visit writes a key, and runs a follower until it has archived that.
func (c *cluster) visit(t *testing.T, dir Target, to Recipients, key string) {
	t.Helper()
	c.put(t, key, "secret value", client.PutOptions{})
	defer c.follow(t, dir, Following{Recipients: to})()
	c.await(t, dir)
}

// encryptedHistory returns a cluster and its target, which has one base and several files of changes.
func encryptedHistory(t *testing.T) (*cluster, directory, Identities) {
	c, dir := newCluster(t), directory(t.TempDir())
	to, keys := newKey(t)
	c.setRules(t, client.Rule{Name: "secret", Prefix: "secret/"})
	for _, key := range []string{"secret/a", "secret/b", "secret/c", "secret/d"} {
		c.visit(t, dir, to, key)
	}
	return c, dir, keys
}

func TestEncryptedBackupHidesAndRestores(t *testing.T) {
	from, dir, keys := encryptedHistory(t)
	for name, data := range contents(t, dir) {
		if strings.Contains(name+string(data), "secret") || bytes.Contains(data, []byte(base64.StdEncoding.EncodeToString([]byte("secret")))) {
			t.Errorf("%s is readable: %q", name, data)
		}
		if !strings.HasSuffix(name, indexExt) { // compression alone would pass the check above
			r, err := age.Decrypt(bytes.NewReader(data), keys...)
			must(t, err)
			_, err = io.Copy(io.Discard, r)
			must(t, err)
		}
	}
	if all, err := List(t.Context(), dir); err != nil || len(all) != 1 || !all[0].Locked() {
		t.Fatalf("a follower without the private key has left %+v, %v", all, err)
	}
	to := newCluster(t)
	if _, err := to.restore(t, string(dir), Order{}); !errors.Is(err, ErrLocked) {
		t.Errorf("without a key: %v", err)
	}
	_, wrong := newKey(t)
	if _, err := unlocked(t, dir, wrong); err == nil || !strings.Contains(err.Error(), "the private key is wrong") {
		t.Errorf("with another key: %v", err)
	}
	b, err := unlocked(t, dir, keys)
	must(t, err)
	_, err = b.Restore(t.Context(), to.Client, Order{}, &Progress{})
	if must(t, err); !reflect.DeepEqual(to.items(t), from.items(t)) {
		t.Errorf("restored %v", to.items(t))
	}
	to.wantRules(t, client.Rule{Name: "secret", Prefix: "secret/"})
}

// Each change to the files also corrects the sums, as far as that is possible without a key.
func TestAlteredEncryptedBackup(t *testing.T) {
	_, dir, keys := encryptedHistory(t)
	whole := contents(t, dir)
	b, err := Open(t.Context(), dir, 0)
	must(t, err)
	first, last := b.changes[0], b.changes[len(b.changes)-1]
	keysFile, indexFile := baseDir+"/"+b.Files[0].Name, baseDir+"/"+b.EncryptedIndex.Name
	type files = map[string][]byte
	index := func(f files, change func(*Index)) {
		x := b.Index
		x.Files = slices.Clone(x.Files)
		change(&x)
		f[baseDir+"/"+b.name], err = x.encode()
		must(t, err)
	}
	replace := func(f files, c changes, data []byte, ext string) {
		delete(f, changesDir+"/"+c.name)
		f[changesDir+"/"+changesName(c.from, c.to, c.cluster, data)+ext] = data
	}
	flipped := func(data []byte) []byte { return append(bytes.Clone(data[:len(data)-1]), data[len(data)-1]^1) }
	for what, alter := range map[string]func(files){
		"no keys":            func(f files) { delete(f, keysFile) },
		"no encrypted index": func(f files) { delete(f, indexFile) },
		"a gap":              func(f files) { delete(f, changesDir+"/"+first.name) },
		"keys left out":      func(f files) { index(f, func(x *Index) { x.Files = nil }) },
		"a lower format": func(f files) {
			index(f, func(x *Index) { x.Format, x.EncryptedIndex, x.RecipientsID = formatRules, File{}, "" })
		},
		"changes as keys": func(f files) {
			f[keysFile] = f[changesDir+"/"+first.name]
			index(f, func(x *Index) { x.Files[0].Sum = sumOf(f[keysFile]) })
		},
		"a changed index": func(f files) {
			f[indexFile] = flipped(f[indexFile])
			index(f, func(x *Index) { x.EncryptedIndex.Sum = sumOf(f[indexFile]) })
		},
		"changed changes": func(f files) { replace(f, last, flipped(f[changesDir+"/"+last.name]), encryptedExt) },
		"swapped changes": func(f files) { replace(f, last, f[changesDir+"/"+first.name], encryptedExt) },
		"plain changes": func(f files) {
			data, err := newPacker().finishChanges(header{Format: formatKeys})
			must(t, err)
			replace(f, last, data, "")
		},
	} {
		altered, other := maps.Clone(whole), directory(t.TempDir())
		alter(altered)
		for name, data := range altered {
			must(t, other.Put(t.Context(), name, data))
		}
		b, err := unlocked(t, other, keys)
		if err != nil {
			continue
		}
		to := newCluster(t)
		if _, err := b.Restore(t.Context(), to.Client, Order{}, &Progress{}); err == nil || to.data.Len() > 0 || b.Verify(t.Context(), &Progress{}) == nil {
			t.Errorf("%s: not noticed; %d keys restored, %v", what, to.data.Len(), err)
		}
	}
	for _, name := range []string{keysFile, indexFile, changesDir + "/" + last.name} {
		write(t, dir.path(name), flipped(whole[name]))
		if err := b.Verify(t.Context(), &Progress{}); !errors.Is(err, errDamaged) {
			t.Errorf("%s is damaged, and verified without a key: %v", name, err)
		}
		write(t, dir.path(name), whole[name])
	}
}

// A follower begins to encrypt and then changes its key. Pruning leaves only what the new key opens.
func TestNewRecipients(t *testing.T) {
	c, dir := newCluster(t), directory(t.TempDir())
	c.visit(t, dir, Recipients{}, "plain")
	var keys Identities
	for _, key := range []string{"old", "new"} {
		var to Recipients
		to, keys = newKey(t)
		c.put(t, key, "", client.PutOptions{})
		stop := c.follow(t, dir, Following{Recipients: to})
		c.awaitBackup(t, dir, func(b *Backup) bool { return b.RecipientsID == to.id })
		stop()
		c.visit(t, dir, to, key)
	}
	if err := Follow(t.Context(), c.Client, dir, Following{Log: func(string) {}}); err == nil || !strings.Contains(err.Error(), "--recipient") {
		t.Errorf("following without recipients: %v", err)
	}
	must(t, Prune(t.Context(), dir, Retention{Count: 1}))
	for name, data := range contents(t, dir) {
		if _, err := keys.decrypt(data); err != nil && !strings.HasSuffix(name, indexExt) {
			t.Errorf("%s is left: %v", name, err)
		}
	}
	b, err := unlocked(t, dir, keys)
	must(t, err)
	if got, err := b.Restore(t.Context(), newCluster(t).Client, Order{}, &Progress{}); err != nil || got.Written != 3 {
		t.Errorf("%+v, %v", got, err)
	}
}

// The fixture is a base and changes that 'quorate backup --follow' wrote, with the key that opens them.
func TestEncryptedFixtureOpens(t *testing.T) {
	dir := filepath.Join("testdata", "format3")
	text, err := os.ReadFile(filepath.Join(dir, "identity.txt"))
	must(t, err)
	keys, err := ParseIdentities(string(text))
	must(t, err)
	b, err := unlocked(t, directory(dir), keys)
	must(t, err)
	must(t, b.Verify(t.Context(), &Progress{}))
	if len(b.Keyspaces) != 1 || string(b.Keyspaces[0].Prefix) != "app/" || b.Keyspaces[0].QuotaBytes != 1<<20 {
		t.Errorf("keyspaces %+v", b.Keyspaces)
	}
	to := newCluster(t)
	_, err = b.Restore(t.Context(), to.Client, Order{Prefix: "plain/"}, &Progress{})
	must(t, err)
	if got, want := to.values(t, 0), map[string]string{"plain/base": "1", "plain/changed": "\xff\x00"}; !maps.Equal(got, want) {
		t.Errorf("restored %q", got)
	}
	to.wantRules(t, client.Rule{Name: "one", Prefix: "plain/", Copies: 1})
}
