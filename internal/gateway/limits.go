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
	setDefault(&l.DataInFlight, kv.RequestsInFlightMax)
	setDefault(&l.ControlInFlight, kv.ControlInFlightMax)
	setDefault(&l.StreamsInFlight, kv.StreamsInFlightMax)
	setDefault(&l.WatchesInFlight, kv.WatchesInFlightMax)
	setDefault(&l.ProbesInFlight, kv.ProbesInFlightMax)
	setDefault(&l.BodyBytesInFlight, kv.BodyBytesInFlightMax)
	setDefault(&l.AnswerBytesInFlight, kv.AnswerBytesInFlightMax)
	l.StallTime = cmp.Or(l.StallTime, stallTime)
	setDefault(&l.RangeBytes, RangeBytesMax)
	// A node that has no descriptors left for its files dies.
	room := min(kv.ConnectionsMax, descriptors()/2)
	setDefault(&l.Connections, room)
	setDefault(&l.ConnectionsPerClient, min(kv.ConnectionsPerClientMax, max(1, room/2)))
	setDefault(&l.ConnectionsReserve, kv.ConnectionsReserve)
	setDefault(&l.DataPerClient, kv.RequestsPerClientMax)
	setDefault(&l.StreamsPerClient, kv.StreamsPerClientMax)
	setDefault(&l.WatchesPerClient, kv.WatchesPerClientMax)
	setDefault(&l.BodyBytesPerClient, kv.BodyBytesPerClientMax)
	setDefault(&l.AnswerBytesPerClient, kv.AnswerBytesPerClientMax)
	setDefault(&l.LargeBytesPerClient, int64(runtime.GOMAXPROCS(0))*kv.LargeBytesPerProcessor)
}

func setDefault[T int | int64](v *T, fallback T) {
	if *v == 0 {
		*v = fallback
	}
}
