package placement

import (
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/placement/metapb"
)

func diskReportOf(u kv.DiskUse) *metapb.DiskReport {
	return &metapb.DiskReport{
		Live: u.LiveBytes, History: u.HistoryBytes, Logs: u.LogBytes, Reclaimable: u.ReclaimableBytes,
		Size: u.DiskSize, Full: u.DiskFull,
	}
}

func diskUseOf(d *metapb.DiskReport) kv.DiskUse {
	return kv.DiskUse{
		LiveBytes: d.GetLive(), HistoryBytes: d.GetHistory(), LogBytes: d.GetLogs(), ReclaimableBytes: d.GetReclaimable(),
		DiskSize: d.GetSize(), DiskFull: d.GetFull(),
	}
}
