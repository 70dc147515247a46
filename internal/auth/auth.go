// Package auth holds the parts that only a node with --auth has: its view of the cluster's tokens,
// the creation of the root token, and the audit logs. Package access decides what a token allows,
// and package audit stores one node's log.
package auth

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/meta"
)

const auditFile = "audit.log"

// Options connect a Service to its node. All fields but RootToken and Initial are required.
type Options struct {
	Self      kv.NodeID
	DataDir   string
	AuditLogs *AuditLogs
	RootToken Delivery
	Initial   []kv.TokenOrder  // from ReadInitialTokens; they replace the root token that a node would create
	Steady    func() time.Time // a monotonic clock
	Log       *slog.Logger

	// Meta is the node's copy of the meta shard. CatchUp returns when that copy includes
	// everything that was acknowledged before the call. Leads reports whether the copy is the leader.
	Meta        *meta.Machine
	CatchUp     func(context.Context) error
	Leads       func() bool
	CreateToken func(context.Context, kv.TokenOrder) (kv.Token, error)
}

// Service runs authentication on one node.
type Service struct {
	o       Options
	tokens  *Tokens
	log     *audit.Recorder
	failing atomic.Bool // the last line could not be written
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// Start opens the audit log, begins to follow the cluster's tokens, and creates the root token if
// there is none. The caller closes the Service.
func Start(o Options) (*Service, error) {
	log, err := audit.Open(audit.Options{Path: filepath.Join(o.DataDir, auditFile)})
	if err != nil {
		return nil, err
	}
	o.AuditLogs.log.Store(log)

	ctx, cancel := context.WithCancel(context.Background())
	s := &Service{o: o, log: audit.StartRecorder(log), cancel: cancel}
	s.tokens = &Tokens{state: o.Meta.State, catchUp: o.CatchUp, steady: o.Steady, start: o.Steady()}
	s.wg.Go(func() { s.tokens.follow(ctx) })
	b := &bootstrap{
		delivery: o.RootToken,
		initial:  o.Initial,
		pending:  filepath.Join(o.DataDir, pendingFile),
		tokens:   func() *meta.TokenSet { return o.Meta.State().Tokens() },
		changed:  o.Meta.Changed,
		leads:    o.Leads,
		create:   o.CreateToken,
		log:      o.Log,
	}
	s.wg.Go(func() { b.run(ctx) })
	return s, nil
}

// Tokens returns the node's view of the cluster's tokens.
func (s *Service) Tokens() *Tokens { return s.tokens }

// Record writes an entry of this node to the audit log. A failure does not stop requests. It is
// logged once, until writing succeeds again.
func (s *Service) Record(e audit.Entry) {
	e.Node = s.o.Self.String()
	err := s.log.Record(e)
	if was := s.failing.Swap(err != nil); err != nil && !was {
		s.o.Log.Error("cannot write the audit log; requests may go unaudited", "err", err)
	}
}

// Close stops the Service, and closes the node's audit log.
func (s *Service) Close() {
	s.cancel()
	s.wg.Wait()
	s.o.AuditLogs.log.Store(nil)
	if err := s.log.Close(); err != nil {
		s.o.Log.Error("cannot close the audit log", "err", err)
	}
}

// WarnIfOpen is for nodes without --auth. It waits until the cluster has tokens, and then logs a
// warning. It returns early if ctx ends.
func WarnIfOpen(ctx context.Context, m *meta.Machine, log *slog.Logger) {
	for {
		changed := m.Changed()
		if m.State().Tokens().Bootstrapped() {
			log.Warn("this cluster has tokens, but this node does not require them: start it with --auth")
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
