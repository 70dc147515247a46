package server

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/audit"
	"github.com/quorate-db/quorate/internal/auth"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// authentication connects package auth to the servers for clients. Without --auth, only close is set.
type authentication struct {
	tokens gateway.Access
	logs   httpd.Audit
	record func(httpd.AuditInfo)
	close  func()
}

func (a Auth) validate() error {
	switch {
	case a.RootTokenFile != "" && !a.On:
		return errors.New("--root-token-file requires --auth")
	case a.InitialTokens != "" && (!a.On || a.RootTokenFile != ""):
		return errors.New("--initial-tokens-dir requires --auth, and does not go with --root-token-file")
	}
	_, err := a.initialTokens()
	return err
}

func (a Auth) initialTokens() ([]kv.TokenOrder, error) {
	if a.InitialTokens == "" {
		return nil, nil
	}
	orders, err := auth.ReadInitialTokens(a.InitialTokens)
	if err != nil {
		return nil, fmt.Errorf("--initial-tokens-dir: %w", err)
	}
	return orders, nil
}

// startAuth starts the parts that Config.Auth requires. The caller closes them.
func (p *process) startAuth() (authentication, error) {
	if !p.config.Auth.On {
		return p.startWithoutAuth(), nil
	}
	n := p.node
	initial, err := p.config.Auth.initialTokens()
	if err != nil {
		return authentication{}, err
	}
	s, err := auth.Start(auth.Options{
		Self:        n.Identity().Node(),
		DataDir:     p.config.DataDir,
		AuditLogs:   n.auditLogs,
		RootToken:   auth.Delivery{File: p.config.Auth.RootTokenFile, Show: p.config.Auth.Show},
		Initial:     initial,
		Steady:      n.world.steady(),
		Log:         n.log,
		Meta:        n.machine,
		CatchUp:     func(ctx context.Context) error { return n.shards.Meta().ReadIndex(ctx) },
		Leads:       n.shards.Meta().IsLeader,
		CreateToken: n.control.CreateToken,
	})
	if err != nil {
		return authentication{}, err
	}
	record := func(i httpd.AuditInfo) {
		s.Record(audit.Entry{
			Token: i.Token, Name: i.Name, Method: i.Method, Route: i.Route, Target: i.Target,
			From: i.From, Status: i.Status, Code: string(i.Code), Outcome: string(i.Outcome),
		})
	}
	return authentication{tokens: s.Tokens(), logs: n.auditLogs, record: record, close: s.Close}, nil
}

// startWithoutAuth only warns if the cluster that the node joins has tokens.
func (p *process) startWithoutAuth() authentication {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-p.node.Control().Joined():
			auth.WarnIfOpen(ctx, p.node.Meta(), p.node.log)
		case <-ctx.Done():
		}
	})
	return authentication{close: func() {
		cancel()
		wg.Wait()
	}}
}

// hooks adds the audit log to h.
func (a authentication) hooks(h httpd.Hooks) httpd.Hooks {
	h.Audit = a.record
	return h
}
