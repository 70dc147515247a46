package raftnode

// Time is NowMs, and reports whether the time advances. It stands still while the clocks of a
// majority are not known.
func (r *Replica) Time() (ms int64, advances bool) { return r.now() }
