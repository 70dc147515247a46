package raftnode

import (
	"context"
	"slices"

	"github.com/quorate-db/quorate/kv"
)

// CloseThrough returns when the shard will never write anything at or below a version, except for
// transactions that hold locks. It needs no log entry if the shard is idle and its ceiling is above
// the version; otherwise it proposes a command that changes nothing, as ProposeAfter does, and reports
// that it did.
//
// The machine does not know of it. Its last version may stay below the closed one.
func (r *Replica) CloseThrough(ctx context.Context, through kv.Version, command []byte) (logged bool, err error) {
	answer, err := r.propose(ctx, &proposal{
		command: kv.EntryCommand{Data: command, Versions: 1, Format: kv.EntryFormatTransactions}, after: through, closes: true,
	})
	return answer != nil, err
}

// ProposeLast is Propose for a command that freezes the shard. Before it, the machine's last version
// rises above all that CloseThrough has closed, so that the shard that takes over the range begins
// above them, too.
func (r *Replica) ProposeLast(ctx context.Context, data []byte) ([]byte, error) {
	return r.propose(ctx, &proposal{command: kv.EntryCommand{Data: data, Versions: 1}, last: true})
}

// answerClosed answers the calls of CloseThrough that need no entry (protocols.md rule 22: closed versions stay closed).
// This leader uses only later versions from now on. Later leaders start above the ceiling, which is committed. No
// earlier entry is left that could write at or below them: the machine has applied the last one, or
// would reject it for its version. All that is true of what was applied in this leader's term: if there
// is a later leader, it may be using versions below a later ceiling.
//
// The caller holds the turn, and versions are those of the present term.
func (w *proposer) answerClosed(g *group) {
	v, applied := &w.versions, w.r.machine.Applied()
	inFlight := v.last > applied.LastVersion
	if applied.Term != g.term || inFlight {
		return
	}
	g.members = slices.DeleteFunc(g.members, func(p *proposal) bool {
		if !p.closes || p.after > applied.Ceiling {
			return false
		}
		v.closed = max(v.closed, p.after)
		g.versions -= uint64(p.command.Versions)
		p.answer <- proposed{}
		return true
	})
}
