package client

import (
	"cmp"
	"log/slog"
	"sync"
)

// warnings reports calls that are valid, but often a mistake.
type warnings struct {
	log  *slog.Logger // nil = slog.Default()
	seen sync.Map     // of texts
}

// once logs a text unless it was logged before.
func (w *warnings) once(text string) {
	if _, seen := w.seen.LoadOrStore(text, true); !seen {
		cmp.Or(w.log, slog.Default()).Warn("quorate: " + text)
	}
}
