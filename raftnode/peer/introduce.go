package peer

import (
	"context"
	"net"
)

// introduce secures a connection that was dialled, and greets.
func (t *TCP) introduce(ctx context.Context, conn net.Conn, hello *greeting) (*wire, *greeting, error) {
	w, err := t.secure(ctx, conn, hello.cluster, true)
	if err != nil {
		return nil, nil, err
	}
	welcome, err := greet(w, hello)
	if err == nil {
		if no := t.judgeMember(welcome, hello.byAddress); no != nil {
			return w, nil, no
		}
	}
	return w, welcome, err
}

// greet sends a hello over a new connection and judges the answer.
func greet(w *wire, hello *greeting) (*greeting, error) {
	if _, err := w.conn.Write(appendGreeting(nil, hello)); err != nil {
		return nil, err
	}
	answer, err := readGreeting(w.in)
	if err != nil {
		return nil, err
	}
	switch answer.kind {
	case greetRefusal:
		return nil, &refusalError{reason: answer.refusal, by: answer.self, text: answer.text}
	case greetWelcome:
		no := judgeClaim(w.conn, answer)
		if no == nil {
			no = judgeWelcome(answer, hello)
		}
		if no != nil {
			return nil, no
		}
		return answer, nil
	default:
		return nil, malformed("greeting kind %d from a listener", answer.kind)
	}
}
