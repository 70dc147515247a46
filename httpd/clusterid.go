package httpd

import (
	"strconv"

	"github.com/quorate-db/quorate/kv"
)

// headerCluster names a cluster: in a response the one that answers, in the request for a watch the
// one that the cursor is from. It is a header because nodes of earlier releases refuse parameters that
// they do not know, and a client moves between old and new nodes during an upgrade.
const headerCluster = "Quorate-Cluster"

// headerExpectCluster names the only cluster that may serve a request.
const headerExpectCluster = "Quorate-Expect-Cluster"

// clusterID returns the id of this node's cluster, "" if it is not known.
func (s *Server) clusterID() (id string) {
	if s.member.ClusterID != nil {
		return s.member.ClusterID()
	}
	if s.opts.Origin != nil {
		id, _ = s.opts.Origin()
	}
	return id
}

// clusterHeader returns clusterID as a header value that responses share, nil if it is not known.
func (s *Server) clusterHeader() []string {
	id := s.clusterID()
	if id == "" {
		return nil
	}
	value := s.cluster.Load()
	if value == nil || (*value)[0] != id {
		value = &[]string{id}
		s.cluster.Store(value)
	}
	return *value
}

// checkCluster refuses a request that is meant for another cluster. It comes before the token, which
// another cluster would only call unknown.
func (x *exchange) checkCluster() error {
	want, given, err := x.header(headerExpectCluster)
	if !given {
		return err
	}
	switch own := x.s.clusterID(); {
	case want == "":
		return invalid(headerExpectCluster + ": want the id that " + headerCluster + " had in a response")
	case own == "":
		return refusal(kv.CodeUnavailable, "this node is not in a cluster yet")
	case own != want:
		return refusal(kv.CodeWrongCluster, "the request is for cluster "+quoted([]byte(want))+", but this node belongs to "+strconv.Quote(own))
	}
	return nil
}

// issuedFromMs (in 1973) is below the time of every version that a cluster has issued. Clients pass
// smaller versions, such as 1, to ask for all changes that are kept.
const issuedFromMs = 100_000_000_000

// clusterOrigin identifies this node's cluster, so that a cursor from another cluster's history is refused.
// A cluster that was rebuilt from a backup has the same addresses and keys, but other versions.
type clusterOrigin struct {
	id      string     // "" = cursors are not checked
	founded kv.Version // 0 = not known
}

// clusterOrigin returns the origin of this node's cluster.
func (x *exchange) clusterOrigin() (clusterOrigin, error) {
	if x.s.opts.Origin == nil {
		return clusterOrigin{}, nil
	}
	id, foundedMs := x.s.opts.Origin()
	if id == "" {
		return clusterOrigin{}, refusal(kv.CodeUnavailable, "this node does not know its cluster yet")
	}
	return clusterOrigin{id, kv.VersionAt(foundedMs)}, nil
}

// claimedCluster returns the cluster that the client says its cursor is from, "" if it names none.
func (x *exchange) claimedCluster() (string, error) {
	param, inQuery := x.query.take("cluster")
	header, inHeader, err := x.header(headerCluster)
	switch {
	case err != nil:
		return "", err
	case inQuery && param == "", inHeader && header == "":
		return "", invalid("cluster: want the id that " + headerCluster + " had in the response with the cursor")
	case inQuery && inHeader && param != header:
		return "", invalid("cluster: the parameter and the header " + headerCluster + " differ")
	case inQuery:
		return param, nil
	}
	return header, nil
}

// checkCursor returns kv.CodeCursorExpired if the watch is to continue from a version of another cluster.
func (x *exchange) checkCursor(req *watchRequest) error {
	own, err := x.clusterOrigin()
	if err != nil || own.id == "" {
		return err
	}
	if req.Since == 0 || req.cluster == own.id {
		return nil
	}
	detail := "version " + req.Since.String() + " is from the cluster " + strconv.Quote(req.cluster) + ", and this is " + strconv.Quote(own.id)
	if req.cluster == "" {
		if older, err := x.predates(own, req.Since, req.Spans); !older {
			return err
		}
		detail = "version " + req.Since.String() + " is older than this cluster"
	}
	return &kv.Error{Code: kv.CodeCursorExpired, Detail: detail + ": read the range again", Version: max(own.founded, 1)}
}

// predates reports whether a version is older than the cluster. The founder's clock may have been
// ahead, so the time of the founding counts only if the shards have passed it.
func (x *exchange) predates(own clusterOrigin, v kv.Version, spans []kv.Span) (bool, error) {
	if v >= own.founded || v.Millis() < issuedFromMs {
		return false, nil
	}
	now, err := x.gate.Cut(spans...)
	return err == nil && now >= own.founded, err
}

// resumeScan is resume, but refuses a cursor whose snapshot is older than the cluster. The rest of the
// range would seem to be empty.
func (x *exchange) resumeScan(req *kv.ScanRequest, cursor string) error {
	at := req.Read.At
	if err := resume(req, cursor); err != nil || req.Read.At == at {
		return err
	}
	own, err := x.clusterOrigin()
	if err != nil {
		return err
	}
	if older, err := x.predates(own, req.Read.At, []kv.Span{{Start: req.Start, End: req.End}}); !older {
		return err
	}
	return &kv.Error{Code: kv.CodeVersionTooOld, Detail: "cursor: its snapshot is older than this cluster: begin the scan again"}
}
