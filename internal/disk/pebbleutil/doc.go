// Package pebbleutil holds what both Pebble databases of a node, the data and the Raft log, add to
// Pebble: a brake on background work that fails, a safe order for markers, and checks that read files
// from the disk instead of the cache.
package pebbleutil
