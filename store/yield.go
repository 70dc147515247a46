package store

import (
	"github.com/quorate-db/quorate/internal/cpu"
	"github.com/quorate-db/quorate/store/engine"
)

// yieldBytes is how much a paced iterator reads in one step. A record counts as yieldRecordBytes and its value.
const (
	yieldBytes       = 32 << 10
	yieldRecordBytes = 256
)

// yielding returns a source for one goroutine that reads a whole shard, and leaves CPU time to requests.
func yielding(src iterSource, pacer *cpu.Pacer) iterSource {
	return yieldingSource{src, pacer.Begin(cpu.Reshaping)}
}

type yieldingSource struct {
	iterSource
	job *cpu.Job
}

func (s yieldingSource) NewIter(lower, upper []byte) (engine.Iterator, error) {
	it, err := s.iterSource.NewIter(lower, upper)
	if err != nil {
		return nil, err
	}
	return &yieldingIter{Iterator: it, job: s.job}, nil
}

type yieldingIter struct {
	engine.Iterator
	job  *cpu.Job
	read int // bytes since the last step
}

func (it *yieldingIter) Value() ([]byte, error) {
	value, err := it.Iterator.Value()
	it.read += len(value)
	return value, err
}

func (it *yieldingIter) Next() bool {
	it.read += yieldRecordBytes
	if it.read >= yieldBytes {
		it.read = 0
		it.job.Step()
	}
	return it.Iterator.Next()
}
