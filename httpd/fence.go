package httpd

import (
	"net/url"
	"strings"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// headerFence names the locks under which a client writes, as in jobs/night="1885370815793332224".
// The request's transaction is applied only if each of these keys still has its version.
const headerFence = "Quorate-Fence"

// fences returns the request's fences as conditions. Their keys are encoded as in paths.
func (x *exchange) fences() (fences []*kvpb.Guard, err error) {
	for _, line := range x.r.Header[headerFence] {
		list, quoted := strings.CutSuffix(line, `"`)
		for part := range strings.SplitSeq(list, `",`) {
			name, version, _ := strings.Cut(strings.Trim(part, " \t"), `="`)
			key, badKey := url.PathUnescape(name)
			v, badVersion := kv.ParseVersion(version)
			if !quoted || badKey != nil || badVersion != nil {
				return nil, invalid(headerFence + `: want KEY="VERSION", with the key encoded as in a path`)
			}
			fences = append(fences, gateway.Fence([]byte(key), v))
		}
	}
	return fences, nil
}
