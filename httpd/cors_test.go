package httpd

import (
	"strings"
	"testing"
)

const appOrigin = "https://app.example"

func allowApp(o *Options) { o.AllowedOrigins = []string{appOrigin} }

// fromPage sends a request as a browser does for a page of another origin.
func (g *guardedRig) fromPage(origin, method, target, extra string) answer {
	header := "Host: 127.0.0.1:7009\r\nSec-Fetch-Site: cross-site\r\nOrigin: " + origin + "\r\n" + extra
	return g.dial().write(request(method, target, header, "")).answer(method)
}

func TestOnlyAllowedOriginsUseKeys(t *testing.T) {
	g, byDefault := newOpenRig(t, allowApp), newOpenRig(t)
	for path, extra := range bothPaths {
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			g.fill()
			a := g.fromPage(appOrigin, method, keyPrefix+"app/k", extra)
			if a.status >= 300 || a.header.Get("Access-Control-Allow-Origin") != appOrigin {
				t.Errorf("%s (%s): %d %v", method, path, a.status, a.header)
			}
			for name := range a.header {
				if strings.HasPrefix(name, "Quorate-") && !strings.Contains(a.header.Get("Access-Control-Expose-Headers"), name) {
					t.Errorf("%s (%s): the page cannot read %s", method, path, name)
				}
			}
			for origin, rig := range map[string]*guardedRig{
				appOrigin: byDefault, "http://app.example": g, "https://app.example:8443": g, "https://app.example.org": g, "null": g,
			} {
				if a := rig.fromPage(origin, method, keyPrefix+"app/k", extra); a.header.Get("Access-Control-Allow-Origin") != "" || method != "GET" && a.status != 403 {
					t.Errorf("%s from %s (%s): %d %v", method, origin, path, a.status, a.header)
				}
			}
		}
	}
}

func TestAllowedOriginsCannotAdminister(t *testing.T) {
	g := newOpenRig(t, allowApp)
	for target, want := range map[string]string{
		keyPrefix + "k": "GET, HEAD, PUT, DELETE, POST", "/v1/watch": "GET, HEAD", "/v1/txn": "POST", "/v1/keyspaces/a/leases/1/renew": "POST",
		"/v1/keyspaces/a": "GET, HEAD", "/livez": "GET, HEAD",
		"/v1/keyspaces/a/load": "", "/v1/tokens": "", "/v1/config": "", "/v1/nodes/1": "", "/v1/audit": "", "/metrics": "",
		"/v1/slow": "", "/v1/hot": "",
	} {
		if a := g.fromPage(appOrigin, "OPTIONS", target, ""); a.header.Get("Access-Control-Allow-Methods") != want || (a.status == 204) != (want != "") {
			t.Errorf("preflight for %s: %d %v", target, a.status, a.header)
		}
	}
	// Browsers send a POST without a body, and any GET, without a preflight.
	for target, method := range map[string]string{"/v1/nodes/1/drain": "POST", "/v1/keyspaces/a": "DELETE", "/v1/nodes": "GET"} {
		if a := g.fromPage(appOrigin, method, target, ""); a.header.Get("Access-Control-Allow-Origin") != "" || method != "GET" && a.status != 403 {
			t.Errorf("%s %s: %d %v", method, target, a.status, a.header)
		}
	}
}

func TestAllowedOriginsNeedAToken(t *testing.T) {
	a := newGuardedRig(t, allowApp).fromPage(appOrigin, "PUT", keyPrefix+"app/k", "")
	if a.status != 401 || a.header.Get("Access-Control-Allow-Origin") != appOrigin {
		t.Errorf("%d %v", a.status, a.header)
	}
}

func TestPagesCanTraceAndTime(t *testing.T) {
	g := newOpenRig(t, allowApp)
	allowed := g.fromPage(appOrigin, "OPTIONS", keyPrefix+"k", "").header.Get("Access-Control-Allow-Headers")
	for _, name := range []string{"Baggage", "Cache-Control", "Quorate-Waited", "X-Requested-With"} {
		if !strings.Contains(allowed, name) {
			t.Errorf("%s is not among %s", name, allowed)
		}
	}
	for origin, want := range map[string]string{appOrigin: appOrigin, "https://other.example": ""} {
		if got := g.fromPage(origin, "GET", keyPrefix+"k", "").header.Get("Timing-Allow-Origin"); got != want {
			t.Errorf("Timing-Allow-Origin for %s: %q", origin, got)
		}
	}
}
