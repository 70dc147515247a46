package auth

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/quorate-db/quorate/internal/access"
	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

const (
	pendingFile    = "root-token.pending"
	bootstrapPause = 250 * time.Millisecond
	bootstrapTime  = 5 * time.Second // for one try
	// bootstrapPatience is the number of steps to wait for another node to create the token
	// before a warning is logged.
	bootstrapPatience = 60
)

// bootstrap creates the cluster's first token on the meta shard's leader and shows it. The
// state machine accepts only one such token, ever. The token is written to the data directory
// before it is created, and deleted there after it was shown. So a crash cannot lose it: one
// node shows it at least once.
type bootstrap struct {
	delivery Delivery
	initial  []kv.TokenOrder
	pending  string // path
	tokens   func() *meta.TokenSet
	changed  func() <-chan struct{}
	leads    func() bool
	create   func(ctx context.Context, order kv.TokenOrder) (kv.Token, error)
	log      *slog.Logger
	logged   string // the last failure that was logged
	waited   int    // steps in which another node led and created no token
}

// run returns when the cluster has its first token and, if this node created it, the token was
// shown; or when ctx ends.
func (b *bootstrap) run(ctx context.Context) {
	tick := time.NewTicker(bootstrapPause)
	defer tick.Stop()
	for {
		changed := b.changed()
		done, err := b.step(ctx)
		switch {
		case done || ctx.Err() != nil:
			return
		case err != nil && err.Error() != b.logged:
			b.logged = err.Error()
			b.log.Warn("the cluster has no root token yet", "err", err)
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (b *bootstrap) step(ctx context.Context) (done bool, err error) {
	if b.tokens().Bootstrapped() {
		return b.finish(ctx)
	}
	if !b.leads() {
		if b.waited++; b.waited > bootstrapPatience {
			return false, errors.New("waiting for the meta shard's leader to create it; check that every node runs and was started with --auth")
		}
		return false, nil
	}
	if len(b.initial) > 0 {
		return false, b.createInitial(ctx)
	}
	text, err := b.mint()
	if err != nil {
		return false, err
	}
	id, hash, ok := access.Parse(text)
	if !ok { // cut off by a crash: never ordered
		return false, os.Remove(b.pending)
	}
	ctx, cancel := context.WithTimeout(ctx, bootstrapTime)
	defer cancel()
	_, err = b.create(ctx, kv.TokenOrder{ID: id, Hash: hash, Name: "root", Grants: []kv.Grant{{Role: kv.RoleAdmin}}, Bootstrap: true})
	if err != nil {
		return false, fmt.Errorf("create the root token: %w", err)
	}
	return false, nil // the next step reads the result from the applied state
}

// mint returns the token that is about to be created. It is durable in the data directory.
func (b *bootstrap) mint() (string, error) {
	text, err := b.read()
	if err == nil && text == "" {
		text, _, _ = access.Mint()
		err = atomicfile.Write(b.pending, []byte(text+"\n"))
	}
	return text, err
}

// read returns the pending token, "" if there is none.
func (b *bootstrap) read() (string, error) {
	data, err := os.ReadFile(b.pending)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(data)), err
}

// finish shows the pending token if the cluster accepted it, and deletes its file.
func (b *bootstrap) finish(ctx context.Context) (done bool, err error) {
	text, err := b.read()
	if err != nil || text == "" {
		return err == nil, err
	}
	if id, _, ok := access.Parse(text); ok && b.tokens().Has(id) {
		if err := b.delivery.deliver(ctx, text); err != nil {
			return false, err
		}
		b.log.Info("created this cluster's root token; it is shown only once", "token_id", id, "file", b.delivery.File)
	}
	return true, os.Remove(b.pending)
}

// Delivery is where the cluster's first token goes, if this node creates it.
type Delivery struct {
	File string                   // the token is written here, if set
	Show func(token string) error // otherwise shows it to the operator; may be nil
}

// errNoPlace: there is neither a file nor a terminal for the first token.
var errNoPlace = errors.New("no terminal to show the root token on: set --root-token-file")

// deliver writes the first token to its file, or shows it to the operator who started the node.
// A write that hangs cannot be interrupted, so deliver abandons it when ctx ends. The token then stays pending.
func (a *Delivery) deliver(ctx context.Context, token string) error {
	written := make(chan error, 1)
	go func() { written <- a.write(token) }()
	select {
	case err := <-written:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a *Delivery) write(token string) error {
	switch {
	case a.File != "":
		if err := atomicfile.Write(a.File, []byte(token+"\n")); err != nil {
			return fmt.Errorf("--root-token-file: %w", err)
		}
		return nil
	case a.Show != nil:
		return a.Show(token)
	default:
		return errNoPlace
	}
}
