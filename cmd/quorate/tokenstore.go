package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/textfile"
)

// tokenEnv is the variable that holds a token. There is no such flag, because other users can
// see command lines.
const tokenEnv = "QUORATE_TOKEN"

// token returns the token that a command sends: from --token-file, otherwise from
// QUORATE_TOKEN, otherwise the one that 'quorate login' stored for the first endpoint that has
// one.
func (f *clientFlags) token() (string, error) {
	if f.tokenFile != "" {
		b, err := textfile.Read(f.tokenFile)
		if err != nil {
			return "", fmt.Errorf("--token-file: %w", err)
		}
		return strings.TrimSpace(string(b)), nil
	}
	if text, ok := f.env(tokenEnv); ok && text != "" {
		return strings.TrimSpace(text), nil
	}
	for _, e := range f.endpoints {
		text, err := readStored(f.env, e)
		if text != "" || err != nil {
			return text, err
		}
	}
	return "", nil
}

// storedPath returns the file of an endpoint's token, "" if there is no configuration
// directory. A token stored for https is not sent over http.
func storedPath(env lookupEnv, endpoint string) string {
	base, ok := env("QUORATE_CONFIG_DIR")
	if !ok || base == "" {
		if base, ok = env("XDG_CONFIG_HOME"); !ok || base == "" {
			home, ok := env("HOME")
			if !ok || home == "" {
				return ""
			}
			base = filepath.Join(home, ".config")
		}
		base = filepath.Join(base, "quorate")
	}
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	return filepath.Join(base, "tokens", url.QueryEscape(strings.TrimRight(endpoint, "/")))
}

func readStored(env lookupEnv, endpoint string) (string, error) {
	path := storedPath(env, endpoint)
	if path == "" {
		return "", nil
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil
	case err != nil:
		return "", err
	case info.Mode().Perm()&0o077 != 0:
		return "", fmt.Errorf("%s: other users can read this token; revoke it, and protect the file (chmod 600)", path)
	}
	b, err := textfile.Read(path)
	return strings.TrimSpace(string(b)), err
}

// store writes a token for an endpoint atomically to a file that only its owner can read.
func store(env lookupEnv, endpoint, token string) (path string, err error) {
	path = storedPath(env, endpoint)
	if path == "" {
		return "", errors.New("no folder to store a token in: set HOME or QUORATE_CONFIG_DIR")
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return "", err
	}
	return path, atomicfile.Write(path, []byte(token+"\n"))
}

// tokenOut is where `token create` puts a token: a file, or standard output.
type tokenOut struct {
	path string // "" = standard output
	keep bool   // keep an existing file
}

// ready checks the file before a token is created. kept reports that an existing one is used.
func (o tokenOut) ready(talk io.Writer) (kept bool, err error) {
	if o.path == "" {
		if o.keep {
			return false, usagef("--keep requires --out")
		}
		return false, nil
	}
	switch _, err := os.Lstat(o.path); {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case !o.keep:
		return false, fmt.Errorf("%s already exists; no token was created", o.path)
	}
	fmt.Fprintf(talk, "%s already exists\n", o.path)
	return true, nil
}

// write stores a new token.
func (o tokenOut) write(talk io.Writer, t client.Token) error {
	if err := atomicfile.Write(o.path, []byte(t.Secret+"\n")); err != nil {
		return fmt.Errorf("token %s was created but could not be written, so it is lost; revoke it: %w", t.ID, err)
	}
	fmt.Fprintf(talk, "%s holds token %s\n", o.path, t.ID)
	return nil
}

// forget removes the stored token of an endpoint.
func forget(env lookupEnv, endpoint string) error {
	path := storedPath(env, endpoint)
	if path == "" {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
