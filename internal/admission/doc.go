// Package admission keeps a node from taking on more work for clients than it can finish in time.
//
// Go's scheduler has no priorities: a heartbeat waits behind every request that is runnable. So only a
// limited amount of work runs at once, and the rest waits in a queue, where it costs nothing. The limit
// follows the latency of requests and the delay of the scheduler, so no setting has to fit the machine.
//
// # Invariants
//
//  1. A request that is refused here has not begun.
//  2. Forwarded requests have a line of their own. A client's request keeps its place while it waits for
//     another node, so two nodes with one line each could wait for each other.
//  3. A request stops counting after two epochs at the latest. Those that wait for an unknown
//     reason, such as a slow client, cannot hold up others for long.
//  4. An idle queue has no timer and no goroutine.
//  5. A request that waits for an unavailable, silent or distant shard counts at that shard, and not in
//     the node's budgets. A shard's bounds refuse only requests for that shard.
//
// # Files
//
//	queue.go    entering and leaving
//	wait.go     how long a request waits
//	flow.go     whose turn it is
//	batch.go    requests for one shard go together
//	limit.go    how much runs at once
//	sample.go   the timer that measures the load
//	sender.go   who a request is from, and what it costs
//	call.go     what a request holds while the data plane serves it
//	visit.go    when it gives that up
//	shards.go   how many requests may wait for one shard
//	status.go   figures, and who sends most
package admission
