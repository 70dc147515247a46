package raftnode

import (
	"math/rand/v2"
	"time"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/raftnode/internal/adapter"
	"github.com/quorate-db/quorate/raftnode/internal/wire"
)

// keepBeating sends the heartbeats of sleeping leaders, and watches the followers whose timers are parked
// (R19), until the host closes. It never waits for a disk.
func (h *Host) keepBeating() {
	every := h.opts.Timing.Heartbeat / 2
	timer := time.NewTimer(adapter.UntilTick(time.Now(), every))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-h.excuseSilence():
			continue
		case <-h.shared.stopped:
			return
		}
		timer.Reset(adapter.UntilTick(time.Now(), every))
		h.shared.beats.Send()
		h.checkParked()
	}
}

// checkParked unparks the followers that have not heard from their leader. It waits a random time, so that
// the followers of a shard do not split the votes, and then looks again: this node may have been paused
// itself, and not have read its messages yet.
func (h *Host) checkParked() {
	timeout, now := h.opts.Timing.Heartbeat, time.Now()
	expired := func(inst *adapter.Instance, now time.Time) bool {
		at, parked := inst.LastContact()
		if !parked || now.Sub(at) < timeout || inst.Role() != kv.RoleFollower {
			return false
		}
		leader, led := inst.Leader()
		return !led || now.Sub(at) >= timeout+h.lateness(leader.Node)
	}
	for _, r := range h.sorted() {
		if inst := r.inst.Load(); inst != nil && expired(inst, now) && !r.unparking.Swap(true) {
			h.later(timeout/10+rand.N(timeout), func() {
				defer r.unparking.Store(false)
				if expired(inst, time.Now()) {
					inst.Unpark()
				}
			})
		}
	}
}

// handleBeats passes a leader node's beats to the followers. It only reads and writes memory.
func (h *Host) handleBeats(from kv.NodeID, req []byte, reply func([]byte, error)) {
	in, now := wire.NewReader(req), time.Now()
	in.Format()
	resp := []byte{wire.Format}
	for n := 0; len(in.Rest) > 0 && !in.Failed; n++ {
		b := in.Beat(from, h.opts.Node)
		in.Failed = in.Failed || n == wire.BeatsMax
		resp = wire.AppendBool(resp, !in.Failed && h.acceptBeat(b, now))
	}
	if err := in.Done("heartbeats"); err != nil {
		reply(nil, malformed(err))
		return
	}
	reply(resp, nil)
}

func (h *Host) acceptBeat(b wire.Beat, now time.Time) bool {
	r, err := h.addressee(b.Envelope)
	if err != nil {
		return false
	}
	inst := r.inst.Load()
	return inst != nil && inst.HandleBeat(b, now)
}
