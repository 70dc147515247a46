package server

import (
	"bytes"
	"context"
	"net/http"
	"net/url"

	"github.com/quorate-db/quorate/httpd"
	"github.com/quorate-db/quorate/internal/profile"
	"github.com/quorate-db/quorate/internal/survey"
	"github.com/quorate-db/quorate/internal/tracing"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/peer"
)

// debugging fetches the profiles and the metrics of any node.
type debugging struct {
	profiles *survey.Question[profile.Query, []byte]
	metrics  *survey.Question[struct{}, []byte]
}

func newDebugging(s *survey.Survey, metrics func() ([]byte, error)) debugging {
	return debugging{
		profiles: survey.Register(s, peer.MethodProfile, profile.Take),
		metrics: survey.Register(s, peer.MethodMetrics, func(context.Context, struct{}) ([]byte, error) {
			if metrics == nil {
				return nil, kv.Errorf(kv.CodeNotFound, kv.OutcomeNone, "the node has no metrics")
			}
			return metrics()
		}),
	}
}

// metricsText returns what /metrics serves.
func (p *process) metricsText() ([]byte, error) {
	page := pageWriter{header: http.Header{}, status: http.StatusOK}
	p.meter.Handler().ServeHTTP(&page, &http.Request{Method: http.MethodGet, URL: &url.URL{}})
	if page.status != http.StatusOK {
		return nil, kv.Errorf(kv.CodeUnavailable, kv.OutcomeNone, "gather the metrics: %s", page.Bytes())
	}
	return page.Bytes(), nil
}

// pageWriter is an http.ResponseWriter that keeps the response.
type pageWriter struct {
	bytes.Buffer
	header http.Header
	status int
}

func (w *pageWriter) Header() http.Header    { return w.header }
func (w *pageWriter) WriteHeader(status int) { w.status = status }

// member returns what the HTTP edge may ask of the node as a member of its cluster.
func (p *process) member() httpd.Member {
	d := p.node.debugging
	return httpd.Member{
		ClusterID: p.node.identity.ClusterID,
		OKToStop:  p.node.Control().OKToStop,
		Profile:   d.profiles.Ask,
		Metrics:   func(ctx context.Context, node kv.NodeID) ([]byte, error) { return d.metrics.Ask(ctx, node, struct{}{}) },
	}
}

// startTracing returns the tracer that the environment asks for, nil if there is none. A mistake in those
// variables does not stop the node: platforms often set them for all programs.
func (p *process) startTracing(ctx context.Context) *tracing.Tracer {
	n := p.node
	tracer, err := tracing.Start(ctx, tracing.Options{Node: n.identity.Node(), Name: n.name(), Release: p.config.Release, Logger: n.log})
	if err != nil {
		n.log.Warn("tracing is off", "err", err)
	} else if tracer != nil {
		n.log.Info("tracing is on")
	}
	return tracer
}
