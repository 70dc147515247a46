// Package sim runs whole clusters on virtual time: real stores, Raft groups, routers and
// control planes, on disks in memory that lose what was not synced, and on a network that
// drops, duplicates, delays and cuts. Clients record their requests and the answers, a seed
// chooses the faults, and at the end the history is checked.
//
// A run belongs in a bubble of testing/synctest:
//
// synctest.Test(t, func(t *testing.T) { result := sim.Run(sim.Config{Seed: 1}) ... })
//
// A seed chooses the faults, the clients' requests, delays and drops. With the overlay of
// internal/testing/replay it also chooses how goroutines interleave, and the same seed gives the same
// run. Without the overlay it gives a similar one.
//
// # What is checked
//
//	C1  Every group of keys is linearizable. Operations with unknown outcomes may take effect at
//	    any later time or never (Porcupine).
//	C2  Within a shard, versions are unique and follow the order of real time, and a linearizable
//	    read sees at least the largest version that was acknowledged before it began. The
//	    versions of each key grow, whichever shard holds it.
//	C3  No shard has two leaders in one term.
//	C4  Replicas of a shard at the same applied index have the same digest, while the
//	    cluster runs and at its end.
//	C5  A counter ends between the additions that were acknowledged and those plus
//	    the unknown ones: nothing is lost, nothing is applied twice.
//	C6  A stale read returns written values, from a state with everything that was
//	    acknowledged longer than its bound before it began.
//	C7  After the last fault the cluster serves again in bounded time, all replicas
//	    reach the same index, and the map covers the key space once.
//	C8  No node has a reason to exit except a disk that was made to fail. No replica stops or is
//	    rebuilt unless its disk was damaged.
//	C9  A request that was acknowledged under an id chosen by the client and is sent again gets
//	    the same answer from memory, wherever its keys have moved.
//	C10 When all faults have ended, every operation completes and the planner comes to rest. Then
//	    the shards' own ranges cover the key space once and agree with the meta shard; every
//	    shard has the required number of replicas, on machines that belong to the cluster and in
//	    different zones; every placement rule is met; and there is no other replica.
//	C11 Transactions and reads over several shards have one order, which agrees with real time.
//	    Transfers keep the sum of all accounts. A range that was claimed because it was empty stays
//	    empty, and one that is deleted disappears as a whole. At the end no lock and no decision is left.
//	C12 No write of an earlier holder of a lock follows one of a later holder. A request that was
//	    refused a lock never creates it.
//	C13 The changes that a watch returns make of a copy of its range exactly what the range was, at
//	    every mark, also if the client reconnects to other nodes.
//	C14 When all faults have ended, every node becomes ready and reports no problem.
//	C15 When only a bare majority of the machines is healed, each shard with a majority among them
//	    commits in bounded time (liveness.go).
//
// Scenarios with a keyspace also check K1 to K6 of docs/internals/keyspaces.md.
package sim
