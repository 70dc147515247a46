// Command etcd runs Quorate and etcd in turn on one machine with the same load generator, and
// prints a comparison. It is a separate module, so that Quorate does not depend on etcd's
// libraries.
//
// Every system is a cluster of processes on loopback with its data on the same disk. Only one runs
// at a time. Each round starts every system from scratch; figures are medians over the rounds.
//
// The measurements are grouped in suites (suites.go, scale.go), which -suites selects; -only and
// -load select columns and rows. With -write, each suite replaces its tables in bench/results.
//
// With -watches, it measures watches of all keys instead: how many puts a second there are with and
// without them, and how long after the answer of a put its event arrives.
//
// With -idle, it measures the processor time and memory of nodes without requests.
package main
