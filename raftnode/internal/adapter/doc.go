// Package adapter runs hashicorp/raft for package raftnode, and holds the work-arounds for that library.
// docs/internals/raft-library.md lists them. R1 to R20 are the invariants of package raftnode.
//
//	options.go                    what an instance needs from its replica
//	instance.go, requests.go      one run of raft.Raft; entries, changes of members, snapshots
//	receive.go, inbox.go          pass a peer's messages to the library (R14)
//	transport.go, pipeline.go     send the library's messages
//	gather.go                     batch messages to one peer
//	sleep.go, park.go             idle leaders and followers (R19)
//	excuse.go                     leaders and followers on a node without CPU time
//	append.go, configuration.go   encode and check entries and members
//	log.go, ownlog.go             the library's log; write the leader's while followers write theirs
//	machine.go                    the library's state machine and snapshot store
//	errors.go, logger.go          translate its errors and log lines
//	seams.go, planted.go          faults for tests
package adapter
