// Package etcd tests Quorate with programs that were written for etcd, and compares it with etcd.
// It is a separate module, so that Quorate does not depend on them. Run `scripts/test.sh etcd`.
package etcd
