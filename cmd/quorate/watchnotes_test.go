package main

import (
	"strings"
	"testing"

	"github.com/quorate-db/quorate/client"
)

func TestWatchNotes(t *testing.T) {
	var out strings.Builder
	notes := watchNotes{w: &out}
	for _, e := range []client.WatchEvent{
		{Type: client.EventSnapshot}, {Type: client.EventSynced}, {Type: client.EventMark},
		{Type: client.EventMark, Waiting: "shard 3: timeout"}, {Type: client.EventMark, Waiting: "shard 3: unavailable"},
		{Type: client.EventPut}, {Type: client.EventSnapshot},
	} {
		notes.note(&e)
	}
	want := `the watch is not current: it waits for shard 3: timeout
the watch continues
changes were lost: discard your copy; all keys that exist follow
`
	if out.String() != want {
		t.Errorf("got %s\nwant %s", &out, want)
	}
}
