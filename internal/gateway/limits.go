package gateway

import (
	"cmp"
	"runtime"
	"time"

	"github.com/quorate-db/quorate/kv"
)

// Limits bounds the load of one node; a zero means the default in package kv.
type Limits struct {
	DataInFlight      int   // requests
	ControlInFlight   int   // requests
	StreamsInFlight   int   // streaming scans
	WatchesInFlight   int   // watches
	ProbesInFlight    int   // requests for health and metrics
	BodyBytesInFlight int64 // request bodies held
	// AnswerBytesInFlight bounds answers to reads that are held, small ones apart.
	AnswerBytesInFlight int64
	// StallTime is after how long without reading a client may be disconnected: see outbox.go.
	StallTime  time.Duration
	RangeBytes int64 // see holdRange

	Connections        int // of clients
	ConnectionsReserve int // in addition, for requests that are not about keys

	// The share of one client address.
	DataPerClient        int
	StreamsPerClient     int
	WatchesPerClient     int
	BodyBytesPerClient   int64
	AnswerBytesPerClient int64
	ConnectionsPerClient int
	// LargeBytesPerClient is how many bytes of large bodies and answers one client has
	// in a second; negative = no bound.
	LargeBytesPerClient int64
}

func (l *Limits) setDefaults() {
	l.DataInFlight = cmp.Or(l.DataInFlight, kv.RequestsInFlightMax)
	l.ControlInFlight = cmp.Or(l.ControlInFlight, kv.ControlInFlightMax)
	l.StreamsInFlight = cmp.Or(l.StreamsInFlight, kv.StreamsInFlightMax)
	l.WatchesInFlight = cmp.Or(l.WatchesInFlight, kv.WatchesInFlightMax)
	l.ProbesInFlight = cmp.Or(l.ProbesInFlight, kv.ProbesInFlightMax)
	l.BodyBytesInFlight = cmp.Or(l.BodyBytesInFlight, kv.BodyBytesInFlightMax)
	l.AnswerBytesInFlight = cmp.Or(l.AnswerBytesInFlight, kv.AnswerBytesInFlightMax)
	l.StallTime = cmp.Or(l.StallTime, stallTime)
	l.RangeBytes = cmp.Or(l.RangeBytes, RangeBytesMax)
	// A node that has no descriptors left for its files dies.
	room := min(kv.ConnectionsMax, descriptors()/2)
	l.Connections = cmp.Or(l.Connections, room)
	l.ConnectionsPerClient = cmp.Or(l.ConnectionsPerClient, min(kv.ConnectionsPerClientMax, max(1, room/2)))
	l.ConnectionsReserve = cmp.Or(l.ConnectionsReserve, kv.ConnectionsReserve)
	l.DataPerClient = cmp.Or(l.DataPerClient, kv.RequestsPerClientMax)
	l.StreamsPerClient = cmp.Or(l.StreamsPerClient, kv.StreamsPerClientMax)
	l.WatchesPerClient = cmp.Or(l.WatchesPerClient, kv.WatchesPerClientMax)
	l.BodyBytesPerClient = cmp.Or(l.BodyBytesPerClient, kv.BodyBytesPerClientMax)
	l.AnswerBytesPerClient = cmp.Or(l.AnswerBytesPerClient, kv.AnswerBytesPerClientMax)
	l.LargeBytesPerClient = cmp.Or(l.LargeBytesPerClient, int64(runtime.GOMAXPROCS(0))*kv.LargeBytesPerProcessor)
}
