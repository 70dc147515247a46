package main

import (
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/textfile"
	"github.com/quorate-db/quorate/kv"
)

const endpointDefault = "http://127.0.0.1:7001"

// clientFlags are the flags of every command that talks to a cluster.
type clientFlags struct {
	env       lookupEnv
	endpoints []string
	timeout   time.Duration
	output    format
	caFile    string
	certFile  string
	keyFile   string
	tokenFile string
	given     string // overrides all other sources of a token
	anonymous bool   // proceed without a token if reading it fails
}

// addTo declares the flags; preset is the command's own default of -o.
func (f *clientFlags) addTo(cmd *cobra.Command, env lookupEnv, preset format) {
	f.env, f.output = env, preset
	flags := cmd.Flags()
	flags.StringSliceVar(&f.endpoints, "endpoint", []string{endpointDefault}, "addresses of one or more nodes, separated by commas; the others are used when one is down")
	flags.DurationVar(&f.timeout, "timeout", kv.RequestTimeoutDefault, "time limit for a request, including retries")
	flags.StringVar(&f.caFile, "ca-file", "", "PEM file with the authorities to trust for https endpoints, as 'quorate cert' prints them (default: the system's)")
	flags.StringVar(&f.certFile, "cert-file", "", "PEM file with a client certificate, for https endpoints that require one")
	flags.StringVar(&f.keyFile, "key-file", "", "PEM file with the certificate's key")
	flags.StringVar(&f.tokenFile, "token-file", "", "file with the token to send (default: QUORATE_TOKEN, then the token stored by 'quorate login')")
	flags.VarP(&f.output, "output", "o", "output format")
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{"table", "json", "plain"}, cobra.ShellCompDirectiveNoFileComp))
}

// connect returns a client, which the caller closes.
func (f *clientFlags) connect() (*client.Client, error) {
	config, err := f.clientConfig()
	if err != nil {
		return nil, err
	}
	c, err := client.New(config)
	if err != nil {
		return nil, usageError{err}
	}
	return c, nil
}

// clientConfig reads the token and the certificates.
func (f *clientFlags) clientConfig() (client.Config, error) {
	token, err := f.credential()
	if err != nil {
		return client.Config{}, err
	}
	secure, err := f.tls()
	if err != nil {
		return client.Config{}, usageError{err}
	}
	return client.Config{
		Endpoints: f.endpoints, EndpointsOnly: true, Timeout: f.timeout, UserAgent: "quorate-cli",
		Token: token, TokenSource: f.tokenSource(), TokenGrace: tokenGrace, TLS: secure, TLSSource: f.tlsSource(secure),
	}, nil
}

// tls returns the TLS configuration for https endpoints, nil for the default.
func (f *clientFlags) tls() (*tls.Config, error) {
	config, err := f.trust()
	if err != nil || f.certFile == "" && f.keyFile == "" {
		return config, err
	}
	if f.certFile == "" || f.keyFile == "" {
		return nil, errors.New("--cert-file and --key-file must be set together")
	}
	cert, certErr := textfile.Read(f.certFile)
	key, keyErr := textfile.Read(f.keyFile)
	own, err := tls.X509KeyPair(cert, key)
	if err = cmp.Or(certErr, keyErr, err); err != nil {
		return nil, fmt.Errorf("--cert-file, --key-file: %w", err)
	}
	if config == nil {
		config = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	config.Certificates = []tls.Certificate{own}
	return config, nil
}

// trust returns the TLS configuration for https endpoints, nil to trust the system's
// authorities. If the cluster secret is in the environment, as in a node's container, no file
// is needed: the authority is derived from it.
func (f *clientFlags) trust() (*tls.Config, error) {
	if f.caFile != "" {
		pem, err := textfile.Read(f.caFile)
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w", err)
		}
		config, err := client.TrustCA(pem)
		if err != nil {
			return nil, fmt.Errorf("--ca-file: %w: %s", err, f.caFile)
		}
		return config, nil
	}
	if !slices.ContainsFunc(f.endpoints, isHTTPS) {
		return nil, nil
	}
	pem, err := authoritiesFromEnv(f.env)
	if err != nil || pem == nil {
		return nil, err
	}
	return client.TrustCA(pem)
}

func isHTTPS(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }

// credential returns the token to send, "" for none.
func (f *clientFlags) credential() (string, error) {
	if f.given != "" {
		return f.given, nil
	}
	token, err := f.token()
	if err != nil && f.anonymous {
		return "", nil
	}
	return token, err
}

// withClient runs a command with a client.
func (f *clientFlags) withClient(do func(c *client.Client) error) error {
	c, err := f.connect()
	if err != nil {
		return err
	}
	defer c.Close()
	return do(c)
}

// keyFlag is the encoding of keys on the command line.
type keyFlag string

func (k *keyFlag) addTo(cmd *cobra.Command) {
	cmd.Flags().Var(k, "key-encoding", "encoding of keys on the command line")
	*k = "text"
	_ = cmd.RegisterFlagCompletionFunc("key-encoding", cobra.FixedCompletions([]string{"text", "hex", "base64url"}, cobra.ShellCompDirectiveNoFileComp))
}

// String, Set and Type implement pflag.Value.
func (k *keyFlag) String() string { return string(*k) }

// Set checks the value.
func (k *keyFlag) Set(s string) error {
	switch s {
	case "text", "hex", "base64url":
		*k = keyFlag(s)
		return nil
	}
	return fmt.Errorf("want text, hex or base64url")
}

// Type names the flag's values in help texts.
func (k *keyFlag) Type() string { return "text|hex|base64url" }

func (k *keyFlag) decode(arg string) (string, error) {
	var b []byte
	var err error
	switch *k {
	case "hex":
		b, err = hex.DecodeString(arg)
	case "base64url":
		b, err = base64.RawURLEncoding.DecodeString(arg)
	default:
		return arg, nil
	}
	if err != nil {
		return "", usagef("key %q: %w", arg, err)
	}
	return string(b), nil
}

// decodeAll decodes several words in place; empty ones stay.
func (k *keyFlag) decodeAll(words ...*string) error {
	for _, w := range words {
		decoded, err := k.decode(*w)
		if err != nil {
			return err
		}
		*w = decoded
	}
	return nil
}

// readFlags are the flags of reads.
type readFlags struct {
	stale        bool
	maxStaleness time.Duration
	at           pastFlag
	minVersion   versionFlag
}

func (f *readFlags) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.stale, "stale", false, "read from any replica, which may lag behind")
	flags.DurationVar(&f.maxStaleness, "max-staleness", 0, "with --stale: do not read from replicas that lag by more than this")
	flags.Var(&f.at, "at", "read the data as of this version or time, or of a time ago, such as 5m")
	flags.Var(&f.minVersion, "min-version", "read from a replica that has this version, waiting for it if necessary")
}

func (f *readFlags) options() (client.ReadOptions, error) {
	o := client.ReadOptions{At: kv.Version(f.at.versionFlag), MinVersion: kv.Version(f.minVersion), MaxStaleness: f.maxStaleness}
	if f.stale {
		o.Consistency = kv.Stale
	} else if f.maxStaleness != 0 {
		return o, usagef("--max-staleness requires --stale")
	}
	return o, nil
}

// versionFlag is a version on the command line, 0 if not given.
type versionFlag kv.Version

// String, Set and Type implement pflag.Value.
func (v *versionFlag) String() string { return versionShown(kv.Version(*v)) }

// Set reads a version, with or without the quotes of an entity tag.
func (v *versionFlag) Set(s string) error {
	if len(s) > 1 && s[0] == '"' && s[len(s)-1] == '"' {
		s = s[1 : len(s)-1]
	}
	parsed, err := kv.ParseVersion(s)
	*v = versionFlag(parsed)
	return err
}

// Type names the flag's values in help texts.
func (v *versionFlag) Type() string { return "version" }

// pastFlag is a version, the time at which the data had it, or how long ago that was.
type pastFlag struct{ versionFlag }

// Set reads a version, a duration or a time.
func (p *pastFlag) Set(s string) error {
	if _, err := strconv.ParseUint(s, 10, 64); err == nil {
		return p.versionFlag.Set(s)
	}
	then, ago := time.Time{}, spanFlag(0)
	if ago.Set(s) == nil && ago > 0 {
		then = time.Now().Add(-time.Duration(ago))
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04"} {
		if t, err := time.ParseInLocation(layout, s, time.Local); err == nil {
			if err := checkTimeZone(); err != nil && layout != time.RFC3339 {
				return err
			}
			then = t
		}
	}
	if then.UnixMilli() <= 0 {
		return errors.New("want a version, a duration such as 5m, or a time such as '2026-12-23 12:00'")
	}
	p.versionFlag = versionFlag(kv.VersionAt(then.UnixMilli()))
	return nil
}

// Type names the flag's values in help texts.
func (p *pastFlag) Type() string { return "version|duration|time" }
