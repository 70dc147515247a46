package main

import (
	"context"
	"slices"
	"time"

	"github.com/quorate-db/quorate/internal/bench"
)

// etcdName is the column that ratios refer to.
const etcdName = "etcd 3.7"

// baselineName begins the names of the columns of -baseline.
const baselineName = "baseline"

// suite is one group of tables: systems are its columns, loads its rows.
type suite struct {
	name    string
	file    string // in bench/results
	systems []system
	loads   []load
	share   float64       // of a core, for each process; 0 = no limit
	warmup  time.Duration // at least
	tables  func(*results, options) string
	// ownMeasure, if not nil, replaces the rounds in which the systems take turns.
	ownMeasure func(context.Context, options, *results) error

	chartFile string // in docs/internals; empty = none
	chart     func(*results) string
}

// load is one row of the tables.
type load struct {
	name     string
	workload bench.Workload
	clients  int
	shared   bool // the clients are goroutines that share one client of the library
	anyNode  bool // the clients are spread over the nodes, as by a load balancer, and know no leaders
	data     data
	items    int          // of a scan; 0 = 100
	updates  bool         // puts compare the key's revision first
	pages    bool         // scans are the next page of a list of all its data
	watches  int          // if there are any, their events count, not the puts
	flood    floodRequest // if there is one, impatient clients send it instead of the workload
	thorough bool         // left out by -quick
}

// data is what a load finds in the database. The zero value is -keys values of 100 bytes.
type data struct {
	prefix     string
	keys       uint64
	valueBytes int
	versions   int // of each key; 0 = one
}

func workload(name string) bench.Workload {
	w, err := bench.FindWorkload(name)
	if err != nil {
		panic(err)
	}
	return w
}

func suites(o options) []suite {
	all := []suite{smallSuite(o), largeSuite(o), portSuite(o), growthSuite(), scaleSuite(o), keyspacesSuite(o), overloadSuite(o), floodsSuite(o)}
	for i := range all {
		all[i].loads = slices.DeleteFunc(all[i].loads, func(l load) bool { return l.thorough && o.quick || !matches(l.name, o.load) })
	}
	return all
}

// nativeSystems returns Quorate with one shard and with 16, and etcd.
func nativeSystems(o options) []system {
	return slices.Concat(withBaseline(o, 1), withBaseline(o, 16), []system{etcd(o, etcdName, 1)})
}

// withBaseline returns Quorate with a number of shards, and the same of -baseline if there is one.
func withBaseline(o options, shards int) []system {
	if o.baseline == "" {
		return []system{quorate(o, shards)}
	}
	baseline := quorateSpec{name: withShards(baselineName, shards), binary: o.baseline, machines: nodes, shards: shards}
	return []system{quorate(o, shards), baseline.system(o)}
}

// smallSuite measures values of 100 bytes. Scans come first, while each key has one version.
func smallSuite(o options) suite {
	put, get, txn := workload("put"), workload("get"), bench.Transactions(2, false)
	hundred := withBaseline(o, 100)
	for i := range hundred {
		hundred[i].loads = "^put, 256 clients$"
	}
	systems := nativeSystems(o)
	return suite{
		name: "small", file: "etcd.md", tables: (*results).markdown, chartFile: "etcd.svg", chart: (*results).chart,
		systems: slices.Insert(systems, len(systems)-1, hundred...),
		loads: []load{
			{name: "scan of 100, 16 clients", workload: workload("scan"), clients: 16},
			{name: "put, 64 clients", workload: put, clients: 64},
			{name: "put, 256 clients", workload: put, clients: 256},
			{name: "put through any node, 64 clients", workload: put, clients: 64, anyNode: true},
			{name: "put through any node, 256 clients", workload: put, clients: 256, anyNode: true},
			{name: "put, 256 goroutines of one client", workload: put, clients: 256, shared: true},
			{name: "put, 1 client", workload: put, clients: 1},
			{name: "get, 64 clients", workload: get, clients: 64},
			{name: "get, 256 clients", workload: get, clients: 256, thorough: true},
			{name: "get, 256 goroutines of one client", workload: get, clients: 256, shared: true},
			{name: "get, 1 client", workload: get, clients: 1},
			{name: "stale get, 64 clients", workload: workload("stale-get"), clients: 64, thorough: true},
			{name: "YCSB A, 64 clients", workload: workload("a"), clients: 64, thorough: true},
			{name: "YCSB B, 64 clients", workload: workload("b"), clients: 64, thorough: true},
			{name: "transaction of 2 keys, 64 clients", workload: txn, clients: 64},
			{name: "transaction of 2 keys, 1 client", workload: txn, clients: 1, thorough: true},
			{name: "scan of 100 with 40 versions, 16 clients", workload: workload("scan"), clients: 16, data: data{prefix: "!", keys: 300, versions: 40}},
		},
	}
}

// largeSuite measures values of 4 KiB and of 1 MiB.
func largeSuite(o options) suite {
	pages, blobs := data{valueBytes: 4 << 10}, data{keys: 32, valueBytes: 1 << 20}
	return suite{name: "large", file: "etcd.md", tables: (*results).markdown, systems: nativeSystems(o), loads: []load{
		{name: "put of 4 KiB, 64 clients", workload: workload("put"), clients: 64, data: pages},
		{name: "put of 4 KiB through any node, 64 clients", workload: workload("put"), clients: 64, data: pages, anyNode: true},
		{name: "get of 4 KiB, 64 clients", workload: workload("get"), clients: 64, data: pages},
		{name: "put of 1 MiB, 4 clients", workload: workload("put"), clients: 4, data: blobs},
		{name: "get of 1 MiB, 4 clients", workload: workload("get"), clients: 4, data: blobs},
	}}
}

// portSuite measures etcd's API of both systems with clientv3.
func portSuite(o options) suite {
	spec := quorateSpec{name: "quorate's etcd port", machines: nodes, shards: 1, keyspaces: 1}
	s := suite{name: "port", file: "etcd.md", tables: (*results).markdown, systems: []system{spec.system(o), etcd(o, etcdName, 1)}}
	if o.baseline != "" {
		spec.name, spec.binary = baselineName+"'s etcd port", o.baseline
		s.systems = slices.Insert(s.systems, 1, spec.system(o))
	}
	for _, l := range []load{
		{name: "list of 500, 16 clients", workload: workload("scan"), clients: 16, items: 500},
		{name: "put, 64 clients", workload: workload("put"), clients: 64},
		{name: "get, 64 clients", workload: workload("get"), clients: 64},
		{name: "events of 100 watches, 4 writers", clients: 4, watches: 100},
		{name: "compare and put of 4 KiB, 64 clients", workload: workload("put"), clients: 64, updates: true, data: data{prefix: "pods/", keys: 2000, valueBytes: 4 << 10}},
	} {
		shared := l
		shared.name, shared.shared = l.name+", shared connections", true
		s.loads = append(s.loads, l, shared)
	}
	s.loads = append(s.loads, load{
		name: "pages of 500 from 50,000 objects, three endpoints", workload: workload("scan"), clients: 1, shared: true, items: 500, pages: true,
		data: data{prefix: "registry/", keys: 50_000, valueBytes: 2 << 10},
	})
	return s
}
