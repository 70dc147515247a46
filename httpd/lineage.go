package httpd

import (
	"strconv"

	"github.com/quorate-db/quorate/kv"
)

// headerCluster names a cluster: in the response to a watch the one that answers, in the request the
// one that the cursor is from. It is a header because nodes of earlier releases refuse parameters that
// they do not know, and a client moves between old and new nodes during an upgrade.
const headerCluster = "Quorate-Cluster"

// issuedFromMs (in 1973) is below the time of every version that a cluster has issued. Clients pass
// smaller versions, such as 1, to ask for all changes that are kept.
const issuedFromMs = 100_000_000_000

// lineage identifies this node's cluster, so that a cursor from another cluster's history is refused.
// A cluster that was rebuilt from a backup has the same addresses and keys, but other versions.
type lineage struct {
	id      string     // "" = cursors are not checked
	founded kv.Version // 0 = not known
}

// lineage returns the lineage of this node's cluster.
func (x *exchange) lineage() (lineage, error) {
	if x.s.opts.Origin == nil {
		return lineage{}, nil
	}
	id, foundedMs := x.s.opts.Origin()
	if id == "" {
		return lineage{}, refusal(kv.CodeUnavailable, "this node does not know its cluster yet")
	}
	return lineage{id, kv.VersionAt(foundedMs)}, nil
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

// checkCursor names the cluster in the response. It returns kv.CodeCursorExpired if the watch is to
// continue from a version of another cluster.
func (x *exchange) checkCursor(req *watchRequest) error {
	own, err := x.lineage()
	if err != nil || own.id == "" {
		return err
	}
	x.w.Header()[headerCluster] = []string{own.id}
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
func (x *exchange) predates(own lineage, v kv.Version, spans []kv.Span) (bool, error) {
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
	own, err := x.lineage()
	if err != nil {
		return err
	}
	if older, err := x.predates(own, req.Read.At, []kv.Span{{Start: req.Start, End: req.End}}); !older {
		return err
	}
	return &kv.Error{Code: kv.CodeVersionTooOld, Detail: "cursor: its snapshot is older than this cluster: begin the scan again"}
}
