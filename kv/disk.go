package kv

// DiskUse is what a node's disk holds. A node of an older release reports the zero value.
type DiskUse struct {
	// LiveBytes counts current keys and values, and HistoryBytes superseded and deleted ones that are
	// retained for the setting history. Both are sizes before compression.
	LiveBytes    int64 `json:"live_bytes,omitempty"`
	HistoryBytes int64 `json:"history_bytes,omitempty"`
	// LogBytes is the size of the files of the Raft logs.
	LogBytes int64 `json:"log_bytes,omitempty"`
	// ReclaimableBytes estimates the space of data that is gone, and that the node has yet to free.
	ReclaimableBytes int64 `json:"reclaimable_bytes,omitempty"`
	// DiskSize is the size of the file system, 0 if it is not known.
	DiskSize int64 `json:"disk_size,omitempty"`
	// DiskFull is set while the node refuses writes that add data.
	DiskFull bool `json:"disk_full,omitempty"`
}

// DiskReserve returns how many bytes of a file system of the given size a node keeps free for
// deletes, compactions and its own operation. With less, it refuses writes that add data.
func DiskReserve(size int64) int64 {
	const least, most = 32 << 20, 256 << 20
	return min(max(size/16, least), most, size/4)
}

// ProblemNoRoom is the code of the problem of a replica that falls behind because its disk is full.
const ProblemNoRoom = "replica-no-room"
