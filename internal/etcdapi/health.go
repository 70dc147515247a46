package etcdapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
)

// probe returns an error unless the keyspace can be read. etcd answers that without a token.
func (s *Server) probe(ctx context.Context, consistency kv.Consistency) error {
	if consistency == kv.Linearizable {
		if !s.leader.calls.holds() {
			return rpctypes.ErrGRPCNoLeader
		}
		var cancel func()
		ctx, cancel = s.leader.calls.bound(ctx)
		defer cancel()
	}
	_, err := serveAs(ctx, s, gateway.Info{Class: gateway.ClassProbe, Need: gateway.NeedNothing}, "", func(c *call) (kv.Served, error) {
		return s.readStatus(c.Context(), c.prefix, kv.ReadOptions{Consistency: consistency})
	})
	return err
}

// serveHealth serves /health.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	consistency := kv.Linearizable
	if r.URL.Query().Get("serializable") == "true" {
		consistency = kv.Stale
	}
	writeHealth(w, s.probe(r.Context(), consistency))
}

func writeHealth(w http.ResponseWriter, err error) {
	health := map[string]string{"health": "true", "reason": ""}
	if err != nil {
		health["health"], health["reason"] = "false", status.Convert(err).Message()
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(health)
}

// check is one part of /livez or /readyz.
type check struct {
	name string
	run  func(*Server, context.Context) error
}

var checks = map[string][]check{
	// A restart would not bring a keyspace that is missing, or other nodes.
	"livez": {{"serializable_read", (*Server).undamaged}},
	"readyz": {
		{"data_corruption", (*Server).undamaged},
		{"serializable_read", func(s *Server, ctx context.Context) error { return s.probe(ctx, kv.Stale) }},
		{"linearizable_read", func(s *Server, ctx context.Context) error { return s.probe(ctx, kv.Linearizable) }},
		{"non_learner", func(*Server, context.Context) error { return nil }}, // every node serves every request
	},
}

// undamaged returns an error only if a read finds damaged data.
func (s *Server) undamaged(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderPatience)
	defer cancel()
	if err := s.probe(ctx, kv.Stale); err == rpctypes.ErrGRPCCorrupt {
		return err
	}
	return nil
}

// serveChecks serves /livez and /readyz, or the check of a name below them.
func (s *Server) serveChecks(w http.ResponseWriter, r *http.Request, list []check, name string) {
	query := r.URL.Query()
	list = slices.DeleteFunc(slices.Clone(list), func(c check) bool {
		return name != "" && c.name != name || name == "" && slices.Contains(query["exclude"], c.name)
	})
	if name != "" && len(list) == 0 {
		http.NotFound(w, r)
		return
	}
	var report strings.Builder
	var failure error
	for _, c := range list {
		if err := c.run(s, r.Context()); err != nil {
			failure = err
			fmt.Fprintf(&report, "[-]%s failed: %s\n", c.name, status.Convert(err).Message())
		} else {
			fmt.Fprintf(&report, "[+]%s ok\n", c.name)
		}
	}
	if name == "" && !query.Has("verbose") { // etcd writes text, but programs may read the JSON of release 0.3.0
		writeHealth(w, failure)
		return
	}
	if failure != nil {
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	if !query.Has("verbose") {
		report.Reset()
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "%sok\n", &report)
}
