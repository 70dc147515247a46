package main

import (
	"testing"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv/api"
)

func TestShardsShowsOnlyAnExcessiveLag(t *testing.T) {
	s := &client.Shard{Replicas: []api.Replica{{Node: "a"}, {Node: "b", LagMs: 450}, {Node: "c", LagMs: 14_200, Lagging: true}}}
	if got := replicasShown(s, func(id string) string { return id }); got != "a,b,c(-14s)" {
		t.Errorf("got %s", got)
	}
}
