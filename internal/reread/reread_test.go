package reread

import (
	"errors"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quorate-db/quorate/internal/testing/faultfs"
)

func TestRepeat(t *testing.T) {
	for name, c := range map[string]struct {
		err    error
		times  int
		insist time.Duration
		fired  int
		passes bool
	}{
		"passes":           {err: syscall.EIO, times: len(pauses), fired: len(pauses), passes: true},
		"lasts":            {err: syscall.EIO, times: -1, fired: len(pauses) + 1},
		"passes late":      {err: syscall.EIO, times: 20, insist: time.Minute, fired: 20, passes: true},
		"outlasts a start": {err: syscall.EIO, times: -1, insist: 4 * insistPause, fired: len(pauses) + 5},
		"another error":    {err: syscall.EACCES, times: -1, insist: time.Minute, fired: 1},
	} {
		t.Run(name, func(t *testing.T) {
			mem, errs := vfs.NewMem(), faultfs.NewSwitch(faultfs.Kinds(faultfs.OpRead))
			f, err := mem.Create("file", vfs.WriteCategoryUnspecified)
			if err == nil {
				_, err = f.Write([]byte("content"))
			}
			fs := New(faultfs.Wrap(mem, errs), func(time.Duration) {})
			fs.Insist(c.insist)
			f, openErr := Wrap(fs).Open("file") // adds no second layer
			if err := errors.Join(err, openErr); err != nil {
				t.Fatal(err)
			}
			errs.Fail(c.err, 0, c.times)
			got, err := io.ReadAll(f)
			if c.passes && (err != nil || string(got) != "content") || !c.passes && !errors.Is(err, c.err) || errs.Fired() != c.fired {
				t.Errorf("%q, %v after %d errors", got, err, errs.Fired())
			}
		})
	}
}
