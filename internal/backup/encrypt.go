package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"filippo.io/age"
)

// An encrypted backup has the files of a plain one, each encrypted with age. Its index stays readable,
// so that backups can be listed, continued and pruned without a private key, but has no rules and
// keyspaces: their prefixes are parts of keys. These are in an encrypted copy of the index.
//
// Anyone who can write to the target can compute sums. So the copy repeats the sums of the base, and
// the first line of a file of changes repeats its name. The public keys are not in the target, because
// they are all that it takes to encrypt a forged file.

// ErrLocked is returned for an encrypted backup whose private key was not given.
var ErrLocked = errors.New("the backup is encrypted")

var errAltered = errors.New("it was altered, or swapped with another file")

// Recipients are the public keys to which backups are encrypted. With the zero value, they are not.
type Recipients struct {
	keys []age.Recipient
	id   string // the same for the same keys in any order
}

// ParseRecipients reads public keys of age, one in each line.
func ParseRecipients(text string) (Recipients, error) {
	lines := keyLines(text)
	if slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, "AGE-SECRET-KEY-") }) {
		return Recipients{}, errors.New("this is a private key: 'age-keygen -y FILE' prints its public key")
	}
	keys, err := age.ParseRecipients(strings.NewReader(strings.Join(lines, "\n")))
	if err != nil {
		return Recipients{}, fmt.Errorf("want public keys that begin with age1, as age-keygen prints them: %w", err)
	}
	lines = slices.DeleteFunc(lines, func(l string) bool { return l == "" })
	slices.Sort(lines)
	r := Recipients{keys: keys, id: sumOf([]byte(strings.Join(slices.Compact(lines), "\n")))[:16]}
	_, err = r.encrypt(nil) // not all kinds of keys go together
	return r, err
}

// keyLines returns the lines of a file of keys without surrounding spaces. Comments become empty lines.
func keyLines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}

func (r Recipients) none() bool { return r.id == "" }

// ext returns what encryption adds to the name of a file.
func (r Recipients) ext() string {
	if r.none() {
		return ""
	}
	return encryptedExt
}

// encrypt returns the content of a file.
func (r Recipients) encrypt(data []byte) ([]byte, error) {
	if r.none() {
		return data, nil
	}
	out := bytes.NewBuffer(make([]byte, 0, len(data)+len(data)>>10+1<<12))
	w, err := age.Encrypt(out, r.keys...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// Identities are private keys.
type Identities []age.Identity

// ParseIdentities reads private keys as age-keygen writes them.
func ParseIdentities(text string) (Identities, error) {
	switch lines := strings.Join(keyLines(text), "\n"); {
	case strings.HasPrefix(lines, "age-encryption.org/"), strings.HasPrefix(lines, "-----BEGIN AGE ENCRYPTED"):
		return nil, errors.New("the file is encrypted: use --identity <(age --decrypt FILE)")
	case strings.HasPrefix(strings.TrimSpace(lines), "age1"):
		return nil, errors.New("this is a public key: want the file that age-keygen wrote")
	default:
		keys, err := age.ParseIdentities(strings.NewReader(lines))
		if err != nil {
			return nil, fmt.Errorf("want private keys that begin with AGE-SECRET-KEY-, as age-keygen writes them: %w", err)
		}
		return keys, nil
	}
}

func (keys Identities) decrypt(data []byte) ([]byte, error) {
	r, err := age.Decrypt(bytes.NewReader(data), keys...)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return nil, errors.New("the private key is wrong: the file was encrypted to other public keys")
	}
	out := bytes.NewBuffer(make([]byte, 0, len(data)+bytes.MinRead))
	if err == nil {
		_, err = io.Copy(out, r)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errAltered, err)
	}
	return out.Bytes(), nil
}

// Encrypted reports whether a private key is needed to read any part of the backup.
func (b *Backup) Encrypted() bool {
	return b.Format == formatEncrypted || slices.ContainsFunc(b.changes, changes.encrypted)
}

// Locked reports whether the backup is encrypted and Unlock has not been called.
func (b *Backup) Locked() bool { return b.Encrypted() && len(b.identities) == 0 }

// Unlock lets Verify and Restore decrypt the backup. It reads the encrypted index, and returns an
// error if no key fits or if the readable index differs from it.
func (b *Backup) Unlock(ctx context.Context, keys Identities) error {
	if b.identities = keys; b.Format != formatEncrypted || b.Locked() {
		return nil
	}
	f := b.encryptedIndex()
	data, err := b.fetch(ctx, f)
	if err != nil {
		return err
	}
	var whole Index
	err = json.Unmarshal(data, &whole)
	public := whole.public(b.EncryptedIndex)
	if public.Sum = b.Sum; err != nil || !reflect.DeepEqual(public, b.public(b.EncryptedIndex)) {
		return fmt.Errorf("%s/%s in %s does not match %s: %w", baseDir, b.name, b.target, f.path, errAltered)
	}
	b.Rules, b.Keyspaces = whole.Rules, whole.Keyspaces
	return nil
}

func (b *Backup) encryptedIndex() part {
	return part{path: baseDir + "/" + b.EncryptedIndex.Name, sum: b.EncryptedIndex.Sum}
}

// public returns what stays readable of an index whose encrypted copy is in a file.
func (x Index) public(encrypted File) Index {
	x.Rules, x.Keyspaces, x.EncryptedIndex = nil, nil, encrypted
	return x
}

// checkEncryption returns an error if changes that are not encrypted follow a base that is.
func (b *Backup) checkEncryption() error {
	after := b.Version
	for _, c := range b.changes {
		if b.Format == formatEncrypted && !c.encrypted() {
			return fmt.Errorf("%s/%s in %s is not encrypted, but the backup before it is; --at %s selects the last state before it",
				changesDir, c.name, b.target, after)
		}
		after = c.to
	}
	return nil
}

// keepEncrypted returns an error if a backup without recipients would follow one that is encrypted. A
// forgotten flag must not expose the keys.
func keepEncrypted(ctx context.Context, t Target, cluster string, to Recipients) error {
	if !to.none() {
		return nil
	}
	names, err := t.List(ctx, baseDir) // plain backups work without permission to read files
	if err != nil || !slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, encryptedExt) }) {
		return err
	}
	c, err := readCatalog(ctx, t)
	if err != nil {
		return err
	}
	if bases := c.of(cluster); len(bases) > 0 && bases[len(bases)-1].Format == formatEncrypted {
		return fmt.Errorf("the backups in %s are encrypted: add --recipient or --recipients-file, or use another target", t)
	}
	return nil
}
