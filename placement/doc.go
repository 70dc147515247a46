// Package placement is the control plane: it knows the nodes and the shards, and decides which
// node holds which replica. It sees the data plane only through descriptors and reports, and
// shares no lock, queue or limit with it.
//
// Its parts, from the inside out:
//
//   - Package meta is the state machine of the meta shard, whose state is immutable.
//   - Package plan computes the next small, safe steps from that state and the nodes' reports.
//   - The loop carries the steps out, on the node that leads the meta shard.
//   - The agent runs on every node. It founds or joins a cluster, registers the node, creates the
//     replicas assigned to it, destroys those that their shards have removed, and reports.
//   - Control owns the loop and the agent, and answers requests of administrators.
//
// # Invariants
//
// The code cites these numbers. "Rule" refers to docs/internals/protocols.md.
//
// P1. The shard map is empty, or its segments start at the least key and ascend strictly, so each
// key has exactly one segment. A segment ends where the next one begins.
//
// P2. A descriptor is accepted only if its generation is above that of every segment it overlaps
// and of the shard's own record (rule 10: generations only grow). So the generation that covers a
// given key only grows.
//
// P3. Shard ids and node ordinals are used once. The record of a removed node stays, so its id
// cannot register again (rule 1: server ids are used once).
//
// P4. A replica is bootstrapped only if the shard's initial descriptor names this node and
// incarnation, the current descriptor still does, and neither a record nor a tombstone of it exists
// (rule 2: peers never create replicas). All initial members get the same configuration.
// Nothing that a peer sends creates a data replica.
//
// P5. Only one node founds a cluster: the owner of the first join address, once as many nodes as
// expected have introduced themselves, all without data and all with the same first address and
// number of nodes. A node whose address a cluster has dialled for one of its members founds none.
//
// P6. Founding writes the replica record of the meta shard, then FoundCluster in its log, then the
// cluster id in the node's identity. Joining registers the node with the leader, then writes the
// cluster id, then the replica record. So a meta record without a cluster id means that founding
// has to be resumed, and a cluster id without a meta record that joining has to be.
//
// P7. Balancing leaders lowers the sum of squared leader counts with each chain of transfers, and no
// transfer in a chain raises it. Leaders leave draining nodes before that, and none moves back. So
// balancing leaders ends and does not oscillate.
//
// P8. Balancing replicas lowers the pair (sum of squared replica counts, sum of squared bytes) in
// lexicographic order, where changes under way count as done, and never costs a shard a zone. So it
// ends, too. A merged shard has at most two thirds of the size at which shards split, so neither
// undoes the other.
//
// P9. Two replicas of a shard share a zone only while fewer zones than replicas have nodes that
// stay, or until there is room to move one of them.
//
// P10. A replica is destroyed only after a quorum of its shard has confirmed that it is not a
// member, or after the shard was absorbed on this node, too, or recovered on another one. The meta
// state is only a reason to ask.
//
// P11. At most one move, split or merge is under way for a shard. It is recorded in the meta shard
// before it begins, so the next leader continues it. A member is removed only if a majority of the
// remaining ones is alive and was confirmed alive recently.
//
// P12. Incarnations come from the shard's counter, which only grows.
//
// P13. The meta shard stores only the hash of a token's secret. A token never changes, and a revoked
// one is removed from the state. The first token is created at most once.
//
// P14. No replica is added outside the zones of its shard's rule. A move for a rule lowers the pair
// (replicas outside those zones, lack of a voter in a leader zone), and neither P8 nor P9 raises it.
//
// P15. A layout for load lowers the work by which nodes exceed their shares, and keeps P9 and P14. P7 and
// P8 pause while it is carried out. Afterwards they move no work to a node that it would make the busier
// one, as long as the load lasts. So they do not undo each other.
package placement
