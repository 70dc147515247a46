package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// hint returns the next step after an error whose text does not contain one, "" if there is
// none.
func hint(err error) string {
	var unknown x509.UnknownAuthorityError
	var host x509.HostnameError
	var record tls.RecordHeaderError
	var e *client.Error
	switch {
	case errors.As(err, &unknown):
		return "To trust the node's certificate, save what 'quorate cert' prints on a node, and give the file with --ca-file."
	case errors.As(err, &record):
		return "The node does not speak HTTPS: begin its address with http://"
	case !errors.As(err, &e):
		return ""
	case e.Code == kv.CodeUnauthenticated:
		return "Keep a token for this node with 'quorate login', or set QUORATE_TOKEN."
	case e.Code == kv.CodeWrongCluster:
		return "Give --endpoint the nodes of one cluster. 'quorate nodes' with one endpoint lists the nodes of its cluster."
	case e.Code == kv.CodeForbidden:
		return "'quorate whoami' shows what your token allows; 'quorate token create' makes another."
	case errors.As(err, &host):
		return "Use a name that the certificate is for; 'quorate serve --tls-host' adds one. The port for other nodes (--peer-listen) serves no clients."
	case e.Status == 0 && errors.Is(err, io.EOF):
		return "If " + e.Endpoint + " is a node's port for other nodes (--peer-listen), use its port for clients (--http-listen, by default 7001)."
	case errors.Is(err, syscall.ECONNREFUSED) && strings.HasSuffix(e.Endpoint, ":80"):
		return "No node listens there. Unless started with other ports, nodes serve clients on port 7001: add it to the address."
	case errors.Is(err, syscall.ECONNREFUSED):
		return "No node listens there. 'quorate dev' starts a cluster on this machine; --endpoint names another address."
	}
	return ""
}

// repeatHint returns how to repeat a write whose outcome is unknown, "" if the command cannot.
func repeatHint(cmd *cobra.Command, err error) string {
	e, ok := errors.AsType[*client.Error](err)
	if !ok || e.Outcome != kv.OutcomeUnknown || e.IdempotencyKey == "" || cmd.Flags().Lookup("idempotency-key") == nil {
		return ""
	}
	return "To apply it once, repeat the command within ten minutes with --idempotency-key " + shown(e.IdempotencyKey)
}
