// Package simnet is a network in memory for tests: endpoints that implement peer.Mesh, joined
// by directed links whose faults can be changed while it runs. It uses only channels and
// package time, so that it works on the virtual clock of a testing/synctest bubble.
//
// A request travels over the link from its sender to its receiver, and the answer over the
// opposite link, each with its own faults: an answer can be lost although the request arrived.
// Seeds choose the faults, but goroutines interleave freely, so a seed does not replay a run
// exactly.
//
// # Invariants
//
//  1. The done function of each Send is called exactly once, at the latest at its deadline or when
//     its node closes.
//  2. While the minimum and the maximum delay of a link are equal and do not change, messages of one
//     class are delivered in the order sent, a duplicate directly after its original.
//  3. Nothing that was in flight from or to a node when it went down is delivered afterwards.
//  4. After Node.Close has returned, none of the node's handlers or callbacks runs, and none of its
//     goroutines or timers is left.
package simnet
