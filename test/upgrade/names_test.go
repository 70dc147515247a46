package upgrade

import (
	"testing"
	"time"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

//lint:file-ignore SA1019 The test uses deprecated names on purpose.

// The second release lacked these names of the first, so a comparison with it does not cover them.
func TestNamesOfTheFirstRelease(t *testing.T) {
	c, err := client.New(client.Config{Endpoints: []string{"127.0.0.1:1"}, Lean: true})
	must(t, err)
	must(t, c.Close())
	var d client.Duration
	must(t, d.UnmarshalJSON([]byte(`"1h30m"`)))
	if text, err := d.MarshalJSON(); err != nil || string(text) != `"1h30m"` {
		t.Errorf("%s, %v", text, err)
	}
	if got := kv.DurationText(kv.RetentionDefault); got != "10m" || kv.RetentionDefault != time.Duration(kv.DefaultClusterConfig().History) {
		t.Errorf("the default retention is %s", got)
	}
}
