package devcluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate-db/quorate/client"
)

// tokenFile is where the root token of a local cluster is, in its data directory.
const tokenFile = "root.token"

// deniedWait is how long a refused token is retried at the start: a node may not have
// received a new token yet.
const deniedWait = 5 * time.Second

// rootToken is the root token of a local cluster that runs with --auth.
type rootToken struct {
	text  string        // "" before the cluster has created it, and without --auth
	known bool          // an earlier start has already shown it
	wait  time.Duration // how long to retry while it is refused
}

func (d *supervisor) tokenPath() string { return filepath.Join(d.dir, tokenFile) }

// authArgs returns the flags that make the nodes require tokens, if --auth is set.
func (d *supervisor) authArgs() []string {
	if !d.o.Auth {
		return nil
	}
	_, err := os.Lstat(d.tokenPath())
	d.token.known = err == nil
	return []string{"--auth", "--root-token-file", d.tokenPath()}
}

// waitToken waits until one of the nodes has created the root token.
func (d *supervisor) waitToken(ctx context.Context) error {
	if !d.o.Auth {
		return nil
	}
	return d.cluster.Poll(ctx, 100*time.Millisecond, func(context.Context) error {
		text, err := os.ReadFile(d.tokenPath())
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("the cluster's root token is not in %s; it is created only once, so restore the file if you moved it", d.tokenPath())
		}
		d.token.text = strings.TrimSpace(string(text))
		return err
	})
}

// showToken prints the root token if it is new, and how commands find it.
func (d *supervisor) showToken() {
	if !d.o.Auth {
		return
	}
	if !d.token.known {
		fmt.Fprintf(d.stdout, "root token, shown once: %s\n", d.token.text)
	}
	fmt.Fprintf(d.stdout, "clients need a token; to use it in a terminal:\n  export QUORATE_TOKEN_FILE=%s\n", shellWords(d.tokenPath()))
}

// tokenDenied returns an error that explains what to do about a revoked root token.
func (d *supervisor) tokenDenied(err error) error {
	return fmt.Errorf("the token in %s is refused (%w): replace it with a token that has the admin role", d.tokenPath(), err)
}

// shellWords writes words so that a shell reads them as they are.
func shellWords(words ...string) string {
	out := make([]string, len(words))
	for i, w := range words {
		out[i] = w
		if w == "" || strings.Trim(w, shellPlain) != "" {
			out[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(out, " ")
}

// shellPlain holds characters without a special meaning in a shell.
const shellPlain = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_./:,=@%+-"

// client returns a client of all nodes; timeout 0 is the client's default.
func (d *supervisor) client(timeout time.Duration) (*client.Client, error) {
	return client.New(client.Config{Endpoints: d.cluster.Endpoints(), Timeout: timeout, Token: d.token.text, TLS: d.trust})
}
