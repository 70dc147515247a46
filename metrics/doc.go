// Package metrics counts and measures what a node does, and serves it in the Prometheus format.
// It is the only package that imports the Prometheus client. The other packages have hook
// structs, which internal/server fills with methods of Metrics. State, as opposed to events, is
// read at each scrape (Watch).
//
// # Invariants
//
//	M1  Every label has a bounded set of values. Values that a client or a peer can choose
//	    (method, route, code, shard, peer) go through a table with a fixed capacity; the rest
//	    share the value "other".
//	M2  A hook that is called for each request or log entry neither allocates nor takes a lock:
//	    its children are resolved when their labels first appear.
//	M3  There is no global registry: two Metrics in a process share nothing.
//	M4  The series of a shard that has left the node, and of a node that has left the cluster,
//	    are removed at the next scrape.
//	M5  Names begin with quorate_ and use base units (seconds, bytes); counters end in _total.
//	    docs/metrics.md lists exactly what is served.
//	M6  The number of series in a summary does not depend on the number of shards.
package metrics
