package server

import (
	"time"

	"github.com/quorate-db/quorate/internal/pki"
	"github.com/quorate-db/quorate/kv"
)

// certificateFiles are files of certificates that may change.
type certificateFiles interface {
	Look()
	Validities() []pki.Validity
}

// watchCertificates rereads the files of certificates when they change and reports when they
// expire. Certificates that nodes mint for themselves are not included: they are renewed
// automatically.
func (p *process) watchCertificates(c certificateFiles) {
	p.looks = append(p.looks, c.Look)
	p.certificates = append(p.certificates, c.Validities)
}

// validities returns the validity periods of the certificates in files that this node was
// given.
func (p *process) validities() []pki.Validity {
	var all []pki.Validity
	for _, validities := range p.certificates {
		all = append(all, validities()...)
	}
	return all
}

// uses describes, for each use of certificates: their name, the effect when one expires and its
// severity, and how to avoid it. An expired authority is only a warning because it may have
// been replaced already.
var uses = map[pki.Use]struct {
	what, stops string
	ended       kv.Severity
	help        string
}{
	pki.UsePeerCert: {
		"certificate for the peer port", "it cannot open new connections to other nodes", kv.SeverityCritical,
		"renew the files of --peer-cert and --peer-key; the node rereads them within two seconds",
	},
	pki.UsePeerCA: {
		"authority for the peer port", "it opens no new connections to nodes whose certificates are signed by it", kv.SeverityWarning,
		"add a new authority to the file of --peer-ca on every node, then renew the certificates, then remove the old authority",
	},
	pki.UseTLSCert: {
		"certificate for clients", "clients refuse to connect", kv.SeverityCritical,
		"renew the files of --tls-cert and --tls-key; the node rereads them within two seconds",
	},
	pki.UseTLSCA: {
		"authority for client certificates", "it refuses clients whose certificates are signed by it", kv.SeverityWarning,
		"add a new authority to the file of --tls-ca on every node, then renew the clients' certificates, then remove the old authority",
	},
}

// expiryProblems reports certificates that have expired or will soon.
func expiryProblems(id kv.NodeID, name string, validities []pki.Validity, now time.Time) []kv.Problem {
	var out []kv.Problem
	for _, t := range validities {
		if !t.EndsSoon(now) {
			continue
		}
		use, end := uses[t.Use], t.End.UTC().Format(time.RFC3339)
		p := kv.Problem{
			Code: "certificate-ends", Severity: kv.SeverityWarning, Node: id, Help: use.help,
			Summary: "node " + name + "'s " + use.what + " (" + t.Subject + ") expires at " + end,
		}
		if now.After(t.End) {
			p.Severity = use.ended
			p.Summary = "node " + name + "'s " + use.what + " (" + t.Subject + ") expired at " + end + ": " + use.stops
		}
		out = append(out, p)
	}
	return out
}
