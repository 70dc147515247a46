package kv

// HotMeasure is what the busiest keys are ranked by.
type HotMeasure string

// The measures.
const (
	HotOperations HotMeasure = "operations" // reads, writes and conflicts together
	HotReads      HotMeasure = "reads"
	HotWrites     HotMeasure = "writes"
	HotBytes      HotMeasure = "bytes"     // of keys and values that were read or written
	HotConflicts  HotMeasure = "conflicts" // false conditions, and requests that met a transaction's lock
)

// HotMeasures returns all measures.
func HotMeasures() []HotMeasure {
	return []HotMeasure{HotOperations, HotReads, HotWrites, HotBytes, HotConflicts}
}

// The default and the greatest length of a list of hot keys.
const (
	HotDefault = 10
	HotMax     = 100
)
