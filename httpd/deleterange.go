package httpd

import (
	"strconv"

	"github.com/quorate-db/quorate/internal/gateway"
	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// deleteRange serves DELETE /v1/kv. Without a range it deletes everything, but only with all=true.
func deleteRange(x *exchange) error {
	w, err := x.query.rangeFields()
	if err != nil {
		return err
	}
	start, end, err := w.bounds()
	if err != nil {
		return err
	}
	all, err := x.query.flag("all")
	if err != nil {
		return err
	}
	atomic, err := x.query.flag("atomic")
	if err != nil {
		return err
	}
	if err := x.query.done(); err != nil {
		return err
	}
	if bounded := len(start) > 0 || len(end) > 0; bounded == all {
		return invalid("name a range by prefix, start or end, or the whole keyspace by all=true")
	}
	if _, err := x.accept(formatJSON, false); err != nil {
		return err
	}
	if err := x.noBody(); err != nil {
		return err
	}
	options, err := x.writeOptions(nil)
	if err != nil {
		return err
	}
	if atomic {
		return deleteWhole(x, kv.Span{Start: start, End: end}.Bounded(), options)
	}
	n, err := x.gate.DeleteRange(kv.Span{Start: start, End: end}, options)
	if err != nil {
		p := *asProblem(err, false)
		p.deleted = n + 1
		if e := *p.err; n > 0 && e.Outcome == kv.OutcomeNotApplied {
			// The part that failed was not applied, but a part was.
			e.Outcome = kv.OutcomeUnknown
			p.err = &e
		}
		return &p
	}
	x.replyDeleted(n)
	return nil
}

// deleteWhole deletes a range in one transaction.
func deleteWhole(x *exchange, span kv.Span, options gateway.Write) error {
	op := &kvpb.Op{Kind: kvpb.OpKind_OP_DELETE_RANGE, Key: span.Start, EndKey: span.End}
	written, err := x.gate.Txn(&kvpb.Txn{Then: []*kvpb.Op{op}}, options)
	if err != nil {
		return err
	}
	slab := headerSlab{h: x.w.Header(), buf: x.buf[:0]}
	slab.written(x, written)
	if v := written.Result.Version; v != 0 {
		slab.plainVersion(v)
	}
	slab.set()
	x.buf = slab.buf
	x.replyDeleted(int(written.Result.Ops[0].Deleted))
	return nil
}

func (x *exchange) replyDeleted(n int) {
	x.w.Header()[headerDeleted] = []string{strconv.Itoa(n)}
	b := append(x.buf[:0], `{"deleted":`...)
	b = strconv.AppendInt(b, int64(n), 10)
	x.buf = append(b, '}')
	x.replyJSON(x.buf)
}
