package server

import (
	"context"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/etcdapi"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// membersWait is how long the other nodes have to say where they serve a keyspace.
const membersWait = time.Second

// etcdURL returns the URL at which this node serves a keyspace, "" if it does not.
func (p *process) etcdURL(keyspace string) string {
	list := p.config.Etcd.advertised(keyspace)
	switch {
	case keyspace == "" || len(list) == 0:
		return ""
	case p.webTLS != nil:
		return "https://" + list[0]
	default:
		return "http://" + list[0]
	}
}

// serveEtcdURL answers peer.MethodEtcdURL. Request and answer are plain text.
func (p *process) serveEtcdURL(_ kv.NodeID, keyspace []byte, reply func([]byte, error)) {
	reply([]byte(p.etcdURL(string(keyspace))), nil)
}

// etcdMembers returns a function that lists the nodes which serve a keyspace. It asks them, and goes by the
// last answer of one that is silent. It is called only while the keyspace exists, so at level 3.
func (p *process) etcdMembers(keyspace string) func(context.Context) []etcdapi.Member {
	var urls sync.Map // by node
	self := p.node.Identity().Node()
	urls.Store(self, p.etcdURL(keyspace))
	return func(ctx context.Context) (members []etcdapi.Member) {
		ctx, cancel := context.WithTimeout(ctx, membersWait)
		defer cancel()
		nodes := p.node.Meta().State().Members()
		var asking sync.WaitGroup
		for _, n := range nodes {
			if id := kv.NodeID(n.Id); id != self {
				asking.Go(func() {
					if url, err := peer.Call(ctx, p.node.mesh, id, peer.MethodEtcdURL, []byte(keyspace)); err == nil {
						urls.Store(id, string(url))
					}
				})
			}
		}
		asking.Wait()
		for _, n := range nodes {
			if url, ok := urls.Load(kv.NodeID(n.Id)); ok && url != "" {
				members = append(members, etcdapi.Member{ID: kv.NodeID(n.Id), Name: n.Name, URL: url.(string), PeerURL: "http://" + n.PeerAddress})
			}
		}
		return members
	}
}
