package client

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Defaults of Config and RetryPolicy.
const (
	DialTimeoutDefault          = time.Second
	AttemptsDefault             = 10
	BackoffMinDefault           = 25 * time.Millisecond
	BackoffMaxDefault           = time.Second
	IdleConnsPerEndpointDefault = 256
	IdleConnTimeoutDefault      = 30 * time.Second
	ResponseBytesMaxDefault     = 64 << 20
)

// Config configures a Client. Only Endpoints is required.
type Config struct {
	// Endpoints are nodes of the cluster, "host:port" or "http(s)://host:port".
	// Requests are spread over the nearest that work; any node serves any request.
	Endpoints []string

	// Timeout bounds a call including its retries; 0 = kv.RequestTimeoutDefault. An earlier
	// deadline of the context wins. Values over kv.RequestTimeoutMax are an error.
	Timeout time.Duration

	// DialTimeout bounds the making of a connection.
	DialTimeout time.Duration

	// Retry configures retries.
	Retry RetryPolicy

	// EndpointsOnly keeps all requests at Endpoints. By default, a client that has made some calls
	// reads the shard map, and sends a request straight to a near node that has its key, if it can
	// reach and verify that node.
	EndpointsOnly bool

	// RouteToLeader follows the shard map from the first call on, and sends a request for one key
	// to the node that leads the key's shard, however far it is. It also applies with a Transport and
	// to nodes of older releases, where the client cannot verify the advertised addresses. An
	// unreachable node or an outdated map costs a little time. On a cluster with tokens it needs one
	// that may read all keys, or administer; with any other token it has no effect.
	RouteToLeader bool

	// Transport replaces the client's own net/http transport. It implies EndpointsOnly, unless
	// RouteToLeader is set.
	Transport http.RoundTripper

	// Lean has no effect.
	//
	// Deprecated: The client has only one transport.
	Lean bool

	// TLS is used for https endpoints unless Transport is set.
	TLS *tls.Config

	// TLSSource, if set, takes the place of TLS. It is called for each new connection, so that renewed
	// certificates and authorities are used. It may be called from several goroutines at once.
	TLSSource func() *tls.Config

	// IdleConnsPerEndpoint is how many idle connections are kept per endpoint. The client sends as many
	// calls at once per endpoint, but at least 512; further calls queue.
	IdleConnsPerEndpoint int

	// IdleConnTimeout closes connections that were idle for so long. It must be
	// shorter than the server's.
	IdleConnTimeout time.Duration

	// ResponseBytesMax bounds the body of an answer.
	ResponseBytesMax int64

	// Token is sent with each request, for clusters that require one (see quorate token
	// create). It is a secret: over plain HTTP, anyone on the path can read it.
	Token string

	// TokenSource, if set, supplies renewed tokens; see TokenFile. New calls it unless Token is set. After
	// that it is called at most once a second, and when a node refuses the token. If it then fails or
	// returns "", the last token stays in use: see TokenGrace. It should return quickly.
	TokenSource func() (string, error)

	// TokenGrace is how long a token stays in use after TokenSource has last returned it. After that, requests
	// have no token, as a logout requires. 0 = without a limit, and with a warning.
	TokenGrace time.Duration

	// Logger gets one warning for each kind of call that is valid, but often a mistake; nil = slog.Default().
	Logger *slog.Logger

	// UserAgent is sent with each request; "" = "quorate-go".
	UserAgent string
}

// RetryPolicy configures when a call is tried again. These are retried: requests that were
// certainly not applied and that the server calls retryable, and reads and writes with an
// idempotency key that got no answer.
//
// All calls of a client share a budget of retries, which successes refill. While it is empty, a call
// that has failed keeps pausing, and ends with its error if its time runs out.
type RetryPolicy struct {
	// Attempts bounds the attempts of a call; 0 = AttemptsDefault, 1 = never
	// retry, in which case writes carry no idempotency key unless given one. With the default,
	// attempts within the Wait of a put or a lock do not count.
	Attempts int

	// AttemptTimeout bounds one attempt while another may follow, so that a node
	// that has vanished does not use up the whole deadline. 0 = 2/5 of Config.Timeout, or,
	// with several endpoints, of the time until the context's deadline if that is less.
	AttemptTimeout time.Duration

	// BackoffMin is the first wait between attempts, doubled up to BackoffMax;
	// each is drawn evenly from its upper half.
	BackoffMin time.Duration
	BackoffMax time.Duration
}

func (cfg Config) withDefaults() (Config, error) {
	setDuration(&cfg.Timeout, kv.RequestTimeoutDefault)
	setDuration(&cfg.DialTimeout, DialTimeoutDefault)
	setDuration(&cfg.Retry.BackoffMin, BackoffMinDefault)
	setDuration(&cfg.Retry.BackoffMax, max(BackoffMaxDefault, cfg.Retry.BackoffMin))
	setDuration(&cfg.IdleConnTimeout, IdleConnTimeoutDefault)
	if cfg.Retry.Attempts == 0 {
		cfg.Retry.Attempts = AttemptsDefault
	}
	if cfg.IdleConnsPerEndpoint == 0 {
		cfg.IdleConnsPerEndpoint = IdleConnsPerEndpointDefault
	}
	if cfg.ResponseBytesMax == 0 {
		cfg.ResponseBytesMax = ResponseBytesMaxDefault
	}
	if cfg.UserAgent == "" {
		cfg.UserAgent = "quorate-go"
	}
	switch {
	case len(cfg.Endpoints) == 0:
		return cfg, fmt.Errorf("client: no endpoints")
	case cfg.EndpointsOnly && cfg.RouteToLeader:
		return cfg, fmt.Errorf("client: EndpointsOnly and RouteToLeader exclude each other")
	case cfg.Timeout < time.Millisecond || cfg.Timeout > kv.RequestTimeoutMax:
		return cfg, fmt.Errorf("client: timeout %s: want 1ms to %s", cfg.Timeout, kv.RequestTimeoutMax)
	case cfg.DialTimeout < 0 || cfg.IdleConnTimeout < 0 || cfg.Retry.AttemptTimeout < 0 || cfg.TokenGrace < 0:
		return cfg, fmt.Errorf("client: a timeout is negative")
	case cfg.Retry.Attempts < 0:
		return cfg, fmt.Errorf("client: %d attempts: want at least 1", cfg.Retry.Attempts)
	case cfg.Retry.BackoffMin < 0 || cfg.Retry.BackoffMax < cfg.Retry.BackoffMin:
		return cfg, fmt.Errorf("client: backoff from %s to %s", cfg.Retry.BackoffMin, cfg.Retry.BackoffMax)
	case cfg.IdleConnsPerEndpoint < 0 || cfg.ResponseBytesMax < 0:
		return cfg, fmt.Errorf("client: a limit is negative")
	case strings.ContainsAny(cfg.UserAgent, "\r\n"):
		return cfg, fmt.Errorf("client: UserAgent contains a line break")
	}
	if cfg.Token == "" && cfg.TokenSource != nil {
		var err error
		if cfg.Token, err = cfg.TokenSource(); err != nil {
			return cfg, fmt.Errorf("client: read the token: %w", err)
		}
	}
	return cfg, checkToken(cfg.Token)
}

func setDuration(d *time.Duration, def time.Duration) {
	if *d == 0 {
		*d = def
	}
}

// parseEndpoint returns scheme and host:port of an endpoint.
func parseEndpoint(s string) (scheme, host string, err error) {
	text := s
	if !strings.Contains(text, "://") {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil {
		return "", "", fmt.Errorf("client: endpoint %q: %w", s, err)
	}
	scheme, host = u.Scheme, u.Host
	switch {
	case scheme != "http" && scheme != "https":
		return "", "", fmt.Errorf("client: endpoint %q: want http or https", s)
	case u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" || strings.Trim(u.Path, "/") != "":
		return "", "", fmt.Errorf("client: endpoint %q: want host:port or http(s)://host:port", s)
	}
	if u.Port() == "" {
		port := ":80"
		if scheme == "https" {
			port = ":443"
		}
		host = strings.TrimSuffix(host, ":") + port
	}
	return scheme, host, nil
}
