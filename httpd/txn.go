package httpd

import (
	"strconv"

	"github.com/quorate-db/quorate/kv"
	"github.com/quorate-db/quorate/kv/kvpb"
)

// parseTxn reads the body of POST /v1/txn. Conditions beside the operations of then are
// guards of the whole transaction, after those in if.
func parseTxn(body []byte) (*kvpb.Txn, error) {
	schema, _ := opSchemas()
	r := &opsReader{reader: reader{data: body}, schema: &schema}
	guardNames := fields{"key", "key_b64", "version", "exists", "value", "value_b64", "at_least", "at_most",
		"prefix", "prefix_b64", "start", "start_b64", "end", "end_b64", "unchanged_since"}
	txn := &kvpb.Txn{}
	var conditions []*kvpb.Guard
	r.object(fields{"if", "then", "else"}, func(i int) {
		switch i {
		case 0:
			r.array(kv.OpsMax, func(int) { txn.Guards = append(txn.Guards, r.guard(guardNames)) })
		case 1:
			r.array(kv.OpsMax, func(int) {
				op, guards := r.op()
				txn.Then, conditions = append(txn.Then, op), append(conditions, guards...)
			})
		case 2:
			r.array(kv.OpsMax, func(int) {
				op, guards := r.op()
				if txn.Otherwise = append(txn.Otherwise, op); len(guards) > 0 {
					r.fail("an operation of else takes no condition")
				}
			})
		}
	})
	txn.Guards = append(txn.Guards, conditions...)
	if err := r.end(); err != nil {
		return nil, err
	}
	if len(txn.Guards)+len(txn.Then)+len(txn.Otherwise) == 0 {
		return nil, invalid("the transaction is empty")
	}
	if len(txn.Guards) == 0 && len(txn.Otherwise) > 0 {
		return nil, invalid("else: without guards it is never run")
	}
	return txn, nil
}

// runTxn serves POST /v1/txn.
func runTxn(x *exchange) error {
	if err := x.plain(); err != nil {
		return err
	}
	body, _, err := x.jsonBody(false)
	if err != nil {
		return err
	}
	txn, err := parseTxn(body)
	if err != nil {
		return err
	}
	options, err := x.writeOptions(body)
	if err != nil {
		return err
	}
	written, err := x.gate.Txn(txn, options)
	if err != nil {
		return err
	}
	slab := headerSlab{h: x.w.Header(), buf: x.buf[:0]}
	slab.written(x, written)
	res := written.Result
	if err := conditionFailed(res, written.Served.Shard); err != nil {
		slab.set()
		err.err.Detail = "condition " + strconv.Itoa(err.guard-1) + " is false and there is no else; those beside operations count after those in if"
		return err
	}
	if res.Version != 0 {
		slab.plainVersion(res.Version)
	}
	slab.set()
	ran := txn.Then
	if !res.Succeeded {
		ran = txn.Otherwise
	}
	if len(ran) != len(res.Ops) {
		return kv.Errorf(kv.CodeInternal, kv.OutcomeUnknown, "a transaction of %d operations was answered with %d results", len(ran), len(res.Ops))
	}
	b := append(slab.buf[:0], `{"succeeded":`...)
	b = strconv.AppendBool(b, res.Succeeded)
	if res.Version != 0 {
		b = appendVersion(b, "version", res.Version)
	}
	b = append(b, `,"results":[`...)
	for i, op := range ran {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, '{')
		b = appendOpResult(b, op, res.Ops[i])
		b = append(b, '}')
	}
	x.buf = append(b, ']', '}')
	x.replyJSON(x.buf)
	return nil
}

// appendOpResult appends what an operation did as members of an object.
func appendOpResult(b []byte, op *kvpb.Op, res *kvpb.OpResult) []byte {
	switch op.Kind {
	case kvpb.OpKind_OP_PUT:
		b = append(b, `"created":`...)
		b = strconv.AppendBool(b, !res.Found)
		b = appendExpires(b, res.ExpiresMs)
	case kvpb.OpKind_OP_DELETE:
		b = append(b, `"deleted":`...)
		b = strconv.AppendUint(b, uint64(res.Deleted), 10)
	case kvpb.OpKind_OP_ADD:
		b = append(b, `"value":"`...)
		b = strconv.AppendInt(b, res.Number, 10)
		b = append(b, '"')
		b = appendExpires(b, res.ExpiresMs)
	case kvpb.OpKind_OP_TOUCH:
		b = append(b, `"found":`...)
		b = strconv.AppendBool(b, res.Found)
		if res.Found {
			b = appendVersion(b, "version", res.PreviousVersion)
		}
		return appendExpires(b, res.ExpiresMs)
	default:
		return appendFound(b, op.Key, res.Item)
	}
	if res.PreviousVersion != 0 {
		b = appendVersion(b, "previous_version", res.PreviousVersion)
	}
	return b
}

// appendFound appends what a get found as members of an object; item is nil if
// there was nothing.
func appendFound(b []byte, key []byte, item *kvpb.Item) []byte {
	if item == nil {
		b = append(b, `"found":false,`...)
		return appendBytes(b, "key", key)
	}
	b = append(b, `"found":true,`...)
	return appendItemMembers(b, item, false)
}
