package server

import (
	"context"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/auth"
	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement"
	"github.com/quorate-db/quorate/raftnode/peer"
	"github.com/quorate-db/quorate/router"
)

// These interfaces are found by type assertion. A signature that drifts would turn the feature off.
var (
	_ httpd.Upgrader       = admin{}
	_ httpd.Checker        = admin{}
	_ httpd.KeyspaceAdmin  = admin{}
	_ httpd.RuleKeeper     = admin{}
	_ httpd.LastAccess     = (*auth.Tokens)(nil)
	_ gateway.LastAccess   = (*auth.Tokens)(nil)
	_ gateway.KeyspaceData = (*router.Router)(nil)
	_ placement.Distances  = controlPeers{}
)

// The adapters below fit one package's types to another's interfaces.

// routerPeers and controlPeers are the mesh with methods as plain numbers.
type routerPeers struct{ mesh peer.Mesh }

func (p routerPeers) Call(ctx context.Context, node kv.NodeID, method uint16, req []byte) ([]byte, error) {
	return peer.Call(ctx, p.mesh, node, peer.Method(method), req)
}

func (p routerPeers) Handle(method uint16, h func(from kv.NodeID, req []byte, reply func(resp []byte, err error))) {
	p.mesh.Handle(peer.Method(method), h)
}

type controlPeers struct {
	routerPeers
	placement.Distances
}

func (p controlPeers) Dial(ctx context.Context, address string, method uint16, req []byte) (kv.NodeID, []byte, error) {
	return p.mesh.Dial(ctx, address, peer.Method(method), req)
}
