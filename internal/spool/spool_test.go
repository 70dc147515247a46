package spool

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

func TestStuckReaderLosesOnlyWhatDoesNotFit(t *testing.T) {
	for width, fit := range map[int]int{8: linesMax + 1, 4096: bytesMax / 4096} {
		synctest.Test(t, func(t *testing.T) {
			reader, pipe := io.Pipe()
			w, before := Start(pipe), Dropped()
			w.OnDropped(func(lines uint64) { fmt.Fprintln(w, "dropped", lines) })
			var want strings.Builder
			for i := range fit + 7 {
				fmt.Fprintf(w, "%*d\n", width-1, i)
				if i < fit {
					fmt.Fprintf(&want, "%*d\n", width-1, i)
				}
				synctest.Wait()
			}
			var got bytes.Buffer
			go func() { _, _ = io.Copy(&got, reader) }()
			synctest.Wait()
			w.Close()
			_ = pipe.Close()
			synctest.Wait()
			if got.String() != want.String()+"dropped 7\n" || Dropped()-before != 7 {
				t.Errorf("lines of %d bytes: %d dropped, and %d of %d bytes arrived", width, Dropped()-before, got.Len(), want.Len())
			}
		})
	}
}

func TestCloseGivesUpAndFailedWritesCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, pipe := io.Pipe()
		w, before := Start(pipe), Dropped()
		fmt.Fprintln(w, "stuck")
		w.Close()
		fmt.Fprintln(w, "too late")
		_ = reader.Close()
		synctest.Wait()
		if got := Dropped() - before; got != 2 {
			t.Errorf("%d lines were dropped, want 2", got)
		}
	})
}
