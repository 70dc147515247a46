package cpu

import (
	"sync"
	"time"
)

const (
	// slice is how long a job runs between pauses. Go's scheduler would let it run for 10 ms each time that a
	// request changes goroutines.
	slice = time.Millisecond
	// A step that takes longer than stepMax has waited for something, and counts as an average one.
	stepMax = 2 * time.Millisecond
	// creditMax is the time of which a job may catch up on its share.
	creditMax = 100 * time.Millisecond
	// pauseMax keeps a job from delaying a shutdown.
	pauseMax = 500 * time.Millisecond
	// yieldShare is the part of the allowance that upkeep has while shards are reshaped.
	yieldShare = 0.1
)

// Class is a kind of background work. The jobs of a class share one allowance.
type Class int

const (
	// Reshaping reads a shard in order to split or copy it. That relieves the node, so it goes first.
	Reshaping Class = iota
	// Upkeep is compactions.
	Upkeep
)

// Pacer keeps background work from taking the CPU time that requests need. The zero value sets no limit,
// and neither does nil. It is safe for concurrent use.
type Pacer struct {
	mu    sync.Mutex
	cores float64
	paid  [Upkeep + 1]time.Time // when each class's allowance covers its work so far
}

// Allow sets the cores that background work may use, 0 for no limit.
func (p *Pacer) Allow(cores float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cores = cores
}

// charge returns how long a job has to pause after some work.
func (p *Pacer) charge(class Class, work time.Duration, now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	cores := p.cores
	if cores == 0 {
		return 0
	}
	if class == Upkeep && now.Sub(p.paid[Reshaping]) < time.Second {
		cores *= yieldShare
	}
	debt := max(p.paid[class].Sub(now), -creditMax)
	debt = min(debt+time.Duration(float64(work)/cores), pauseMax)
	p.paid[class] = now.Add(debt)
	return debt
}

// Job is background work on one goroutine.
type Job struct {
	pacer   *Pacer
	class   Class
	last    time.Time
	average time.Duration // of a step
	unpaid  time.Duration
}

// Begin starts a job. It needs no end.
func (p *Pacer) Begin(class Class) *Job { return &Job{pacer: p, class: class, last: time.Now()} }

// Step pauses the job if it has had its share. Call it after at most a few hundred microseconds of work,
// and without locks that requests need.
func (j *Job) Step() {
	if j.pacer == nil {
		return
	}
	now := time.Now()
	took := now.Sub(j.last)
	if took > stepMax {
		took = j.average
	}
	j.average += (took - j.average) / 8
	j.unpaid += took
	j.last = now
	if j.unpaid >= slice {
		time.Sleep(j.pacer.charge(j.class, j.unpaid, now))
		j.last, j.unpaid = time.Now(), 0
	}
}
