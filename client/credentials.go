package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// tokenAgeMax is how long a token from Config.TokenSource is used before the source is asked again.
const tokenAgeMax = time.Second

// TokenFile returns a Config.TokenSource that reads the token from a file.
func TokenFile(path string) func() (string, error) {
	return func() (string, error) {
		text, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		token := strings.TrimSpace(strings.TrimPrefix(string(text), "\uFEFF"))
		if token == "" {
			return "", fmt.Errorf("%s is empty", path)
		}
		return token, nil
	}
}

// checkToken refuses text that cannot be sent in a header. The error must not show it.
func checkToken(token string) error {
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("client: the token contains invalid characters")
	}
	return nil
}

// tokens supplies the Authorization header.
type tokens struct {
	source   func() (string, error) // nil: the token never changes
	grace    time.Duration
	warnings warnings
	latest   atomic.Pointer[bearer]
	mu       sync.Mutex // held while source runs
}

type bearer struct {
	header string    // "" = none
	read   time.Time // when the source was last called
	found  time.Time // when it last returned a token
}

func newTokens(cfg *Config) *tokens {
	t := &tokens{source: cfg.TokenSource, grace: cfg.TokenGrace, warnings: warnings{log: cfg.Logger}}
	t.latest.Store(&bearer{header: authorization(cfg.Token), read: time.Now(), found: time.Now()})
	return t
}

func authorization(token string) string {
	if token == "" {
		return ""
	}
	return "Bearer " + token
}

// current returns the header to send. Only one caller waits for the source.
func (t *tokens) current() string {
	if t.source != nil && elapsed(t.latest.Load().read) >= tokenAgeMax && t.mu.TryLock() {
		t.readLocked()
		t.mu.Unlock()
	}
	return t.latest.Load().header
}

// renewed reports whether there is another header than the one that a node has refused.
func (t *tokens) renewed(refused string) bool {
	if t.source == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.latest.Load().header == refused {
		t.readLocked()
	}
	return t.latest.Load().header != refused
}

// readLocked keeps the last token for the grace period if the source has none, as while a file is being
// replaced.
func (t *tokens) readLocked() {
	token, err := t.source()
	b := *t.latest.Load()
	b.read = time.Now()
	switch {
	case err == nil && token != "" && checkToken(token) == nil:
		b.header, b.found = authorization(token), b.read
	case t.grace == 0 && b.header != "":
		t.warnings.once("TokenSource has no token, so the last one stays in use: set Config.TokenGrace to drop it")
	case elapsed(b.found) >= t.grace:
		b.header = ""
	}
	t.latest.Store(&b)
}

// dialTLS connects with the configuration that Config.TLSSource returns now.
func (t *transport) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	raw, err := t.own.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, t.own.TLSHandshakeTimeout)
	defer cancel()
	conn := tls.Client(raw, tlsFor(t.tlsConfig(), address))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}
