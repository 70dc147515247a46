package server

// MemoryFor returns the default of Config.Memory on a machine or in a container with so many bytes of
// memory, 0 if that is not known. The operating system caches files with what a node leaves.
func MemoryFor(available int64) int64 {
	const most = 512 << 20
	if available <= 0 {
		return MemoryDefault
	}
	return max(min(MemoryDefault, available/6), min(available/32, most), MemoryMin)
}

// memoryShares is how Config.Memory is divided, in bytes.
type memoryShares struct {
	logMemtable, logEntries, logBlocks int64
	storeMemtable                      int64
	storeCache                         int64 // the store's memtables count towards it
}

// shareMemory divides memory on a node whose disk has the given size, 0 if that is not known. Only
// the store's cache gains from gigabytes: the budget of the logs forces a flush long before larger
// memtables are full. On a small disk, what the memtables hold must fit the reserve.
func shareMemory(memory, diskSize int64) memoryShares {
	eighth := memory / 8
	s := memoryShares{
		logMemtable: min(eighth, 2<<20), logEntries: min(eighth, max(memory/128, 6<<20), 16<<20), logBlocks: min(eighth, 8<<20),
		storeMemtable: min(eighth, 32<<20),
	}
	if diskSize > 0 {
		most := max(diskSize/256, 512<<10)
		s.logMemtable, s.storeMemtable = min(s.logMemtable, most), min(s.storeMemtable, most)
	}
	s.storeCache = memory - 2*min(eighth, 6<<20) - s.logEntries - s.logBlocks
	return s
}
