package devcluster

import (
	"encoding/json"
	"path/filepath"

	"github.com/quorate-db/quorate/internal/atomicfile"
	"github.com/quorate-db/quorate/internal/distant"
)

func (d *supervisor) layoutPath() string { return filepath.Join(d.dir, "delays.json") }

// delayArgs returns the flags that make the nodes delay their traffic, if --delay is set.
func (d *supervisor) delayArgs() []string {
	if d.o.Delay == 0 {
		return nil
	}
	return []string{"--peer-delays", d.layoutPath()}
}

// saveLayout writes the zone of every node for the others. Call it before a new node starts.
func (d *supervisor) saveLayout() error {
	if d.o.Delay == 0 {
		return nil
	}
	layout := distant.Layout{RoundTrip: d.o.Delay, Zones: map[string]string{}}
	for _, i := range d.live() {
		layout.Zones[d.cluster.PeerAddress(i)] = d.zone(i)
	}
	data, err := json.Marshal(layout)
	if err != nil {
		return err
	}
	return atomicfile.Write(d.layoutPath(), data)
}
