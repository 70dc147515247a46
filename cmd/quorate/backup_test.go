package main

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quorate-db/quorate/internal/backup"
)

// TestBackupsOfSeveralClusters follows an operator whose target has a backup of a lost cluster.
func TestBackupsOfSeveralClusters(t *testing.T) {
	n, dir := startNode(), t.TempDir()
	defer n.server.Close()
	plantEmptyBackup(t, dir, "lost")
	for _, step := range []struct{ line, stdin, exit, want string }{
		{"put k v", "", "0", ""},
		{"backup $DIR --keep 1", "", "0", "also has backups of other clusters:\n!   cluster lost: 0 keys"},
		{"backup list $DIR", "", "0", "several clusters"},
		{"backup list $DIR --cluster lost -o json", "", "0", `"lost"`},
		{"backup verify $DIR", "", "1", "choose one with --cluster"},
		{"backup verify $DIR --cluster lost", "", "0", "lost"},
		{"restore $DIR --existing keep", "", "1", "choose one with --cluster"},
		{"restore $DIR --existing keep --cluster memory", "", "0", "(--cluster memory --at "},
		{"backup remove $DIR other", "", "1", `no backup of cluster "other"`},
		{"backup remove $DIR lost", "no\n", "1", "nothing was removed"},
		{"backup remove $DIR lost", "yes\n", "0", "removed the backups of cluster lost"},
		{"backup verify $DIR", "", "0", "memory"},
	} {
		got := transcript(strings.Replace(step.line, "$DIR", dir, 1), step.stdin, map[string]string{"QUORATE_ENDPOINT": n.server.URL})
		if !strings.HasPrefix(got, "exit "+step.exit) || !strings.Contains(got, step.want) {
			t.Fatalf("quorate %s:\n%s", step.line, got)
		}
	}
}

// plantEmptyBackup writes the index of a backup without keys.
func plantEmptyBackup(t *testing.T, dir, cluster string) {
	t.Helper()
	const index = `{"format":1,"cluster":%q,"version":"1048576","sha256":%q}`
	sum := sha256.Sum256(fmt.Appendf(nil, index, cluster, ""))
	target, err := backup.OpenTarget(dir, os.Getenv)
	if err == nil {
		err = target.Put(t.Context(), "base/00000000000001048576-A.json", fmt.Appendf(nil, index, cluster, hex.EncodeToString(sum[:])))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestAgeOfABackup(t *testing.T) {
	for age, fresh := range map[time.Duration]bool{time.Minute: true, -time.Second: true, 2 * time.Hour: false, -time.Hour: false} {
		if err := checkAge(age, time.Hour); fresh != (err == nil) {
			t.Errorf("%s: %v", age, err)
		}
		if err := checkAge(age, 0); err != nil {
			t.Errorf("%s without a limit: %v", age, err)
		}
	}
}

// TestEndpointsOfTwoClusters: a backup would take some pages from each. A node that is down is no reason to fail.
func TestEndpointsOfTwoClusters(t *testing.T) {
	n, dir := startNode(), t.TempDir()
	defer n.server.Close()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"id":"other"}`)
	}))
	defer other.Close()
	plantEmptyBackup(t, dir, "memory")
	env := map[string]string{"QUORATE_ENDPOINT": n.server.URL + "," + other.URL}
	for _, command := range []string{"backup ", "restore "} {
		if got := transcript(command+dir, "", env); !strings.HasPrefix(got, "exit 2") || !strings.Contains(got, "different clusters") {
			t.Errorf("%s: %s", command, got)
		}
	}
	other.Close()
	if got := transcript("backup "+dir, "", env); !strings.HasPrefix(got, "exit 0") {
		t.Error(got)
	}
}

func TestEncryptedBackup(t *testing.T) {
	n, dir := startNode(), t.TempDir()
	defer n.server.Close()
	var public []string
	for _, name := range []string{"first", "spare", "wrong"} {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		public = append(public, key.Recipient().String())
		for path, text := range map[string]string{name + ".key": key.String(), name + ".pub": key.Recipient().String()} {
			if err := os.WriteFile(filepath.Join(dir, path), []byte("\ufeff# saved on Windows\r\n"+text+" \r\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, step := range []struct{ line, exit, want string }{
		{"put k v", "0", ""},
		{"backup $DIR/b", "0", ""},
		{"backup verify $DIR/b --identity $DIR/first.key", "0", "warning: this backup is not encrypted"},
		{"backup $DIR/b --recipient=", "2", "want public keys"},
		{"backup $DIR/b --recipients-file $DIR/first.key", "2", "this is a private key"},
		{"put k w", "0", ""},
		{"backup $DIR/b --recipients-file $DIR/spare.pub --recipient " + public[0], "0", "also has backups that are not encrypted"},
		{"backup list $DIR/b", "0", "ENCRYPTED"},
		{"backup $DIR/b", "1", "add --recipient"},
		{"backup verify $DIR/b", "0", "only its checksums"},
		{"backup verify $DIR/b --identity $DIR/wrong.key", "1", "the private key is wrong"},
		{"backup verify $DIR/b --identity $DIR/first.pub", "2", "this is a public key"},
		{"backup verify $DIR/b --identity AGE-SECRET-KEY-1X", "2", "not the key itself"},
		{"backup verify $DIR/b --identity $DIR/first.key", "0", "yes"},
		{"put k x", "0", ""},
		{"restore $DIR/b --existing replace", "1", "--identity"},
		{"restore $DIR/b --existing replace --identity $DIR/wrong.key --identity $DIR/spare.key", "0", "RESTORED"},
		{"get k", "0", "w"},
	} {
		got := transcript(strings.ReplaceAll(step.line, "$DIR", dir), "", map[string]string{"QUORATE_ENDPOINT": n.server.URL})
		if !strings.HasPrefix(got, "exit "+step.exit) || !strings.Contains(got, step.want) {
			t.Fatalf("quorate %s:\n%s", step.line, got)
		}
	}
}
