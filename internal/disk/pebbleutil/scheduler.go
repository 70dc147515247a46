package pebbleutil

import "github.com/cockroachdb/pebble/v2"

// brakedScheduler makes compactions keep their grant for a while after one has met damage.
type brakedScheduler struct {
	pebble.CompactionScheduler
	brake *Brake
}

func (s brakedScheduler) Register(goroutines int, db pebble.DBForCompaction) {
	s.CompactionScheduler.Register(goroutines, brakedDB{db, s.brake})
}

func (s brakedScheduler) Unregister() {
	close(s.brake.closed)
	s.CompactionScheduler.Unregister()
}

func (s brakedScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	ok, handle := s.CompactionScheduler.TrySchedule()
	return ok, brakedGrant{handle, s.brake}
}

type brakedDB struct {
	pebble.DBForCompaction
	brake *Brake
}

func (d brakedDB) Schedule(handle pebble.CompactionGrantHandle) bool {
	return d.DBForCompaction.Schedule(brakedGrant{handle, d.brake})
}

// brakedGrant is the permission for one compaction.
type brakedGrant struct {
	pebble.CompactionGrantHandle
	brake *Brake
}

// Done is called without Pebble's lock.
func (g brakedGrant) Done() {
	g.brake.wait(g.brake.damageDelay())
	g.CompactionGrantHandle.Done()
}
