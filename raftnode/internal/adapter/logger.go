package adapter

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/quorate-db/quorate/internal/task"
)

// RepeatInterval bounds how often a node repeats a message: the library reports every failed
// heartbeat, and there are many shards.
const RepeatInterval = 5 * time.Second

// raftLogger writes the library's log lines to slog, with the replica's attributes. The library
// logs normal events, such as a silent peer, as errors, so its errors become warnings.
type raftLogger struct {
	hclog.Logger // does nothing; it has the methods that the library does not call
	to           *slog.Logger
	args         []any // implied by With
	seen         *task.Repeats
}

func newRaftLogger(to *slog.Logger, seen *task.Repeats) hclog.Logger {
	return &raftLogger{Logger: hclog.NewNullLogger(), to: to, seen: seen}
}

func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	to := slogLevel(level)
	ctx := context.Background()
	suppressed := 0
	if to >= slog.LevelWarn {
		var ok bool
		if ok, suppressed = l.seen.Allow(msg, RepeatInterval); !ok {
			to = slog.LevelDebug
		}
	}
	if !l.to.Enabled(ctx, to) {
		return
	}
	attrs := make([]slog.Attr, 0, len(args)/2+2)
	attrs = append(attrs, slog.String("from", "raft"))
	attrs = appendArgs(appendArgs(attrs, l.args), args)
	if suppressed > 0 {
		attrs = append(attrs, slog.Int("suppressed", suppressed))
	}
	l.to.LogAttrs(ctx, to, msg, attrs...)
}

// slogLevel maps levels. An election is news to an operator only through our own
// line about it, so the library's informational lines are for debugging.
func slogLevel(level hclog.Level) slog.Level {
	switch level {
	case hclog.Warn, hclog.Error:
		return slog.LevelWarn
	case hclog.Info:
		return slog.LevelDebug
	default:
		return slog.LevelDebug - 4
	}
}

// taken are the keys of a log line that the library uses with another meaning, such as "from"
// for a candidate and "time" for a duration. Readers disagree about a line with duplicate keys.
var taken = map[string]bool{
	slog.TimeKey: true, slog.LevelKey: true, slog.MessageKey: true, slog.SourceKey: true,
	"name": true, "node": true, "shard": true, "from": true, "suppressed": true,
}

func appendArgs(attrs []slog.Attr, args []any) []slog.Attr {
	for len(args) >= 2 {
		key := fmt.Sprint(args[0])
		if taken[key] {
			key = "raft-" + key
		}
		attrs = append(attrs, slog.String(key, format(args[1])))
		args = args[2:]
	}
	if len(args) == 1 {
		attrs = append(attrs, slog.String("extra", format(args[0])))
	}
	return attrs
}

func format(v any) string {
	if f, ok := v.(hclog.Format); ok && len(f) > 0 {
		if pattern, ok := f[0].(string); ok {
			return fmt.Sprintf(pattern, f[1:]...)
		}
	}
	return fmt.Sprint(v)
}

func (l *raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) With(args ...any) hclog.Logger {
	out := *l
	out.args = append(append([]any(nil), l.args...), args...)
	return &out
}
