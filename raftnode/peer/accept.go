package peer

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/quorate-db/quorate/internal/task"
	"github.com/quorate-db/quorate/kv"
)

// refusalLogsMax is how many refused handshakes are logged per second.
const refusalLogsMax = 10

// admission counts incoming connections and enforces their limits.
type admission struct {
	mu       sync.Mutex
	inside   int // connections accepted and not ended
	greeting int // of which still greet
	newest   map[linkKey]*inConn

	unverified int                    // connections of nodes not known to be members
	crowds     map[netip.Prefix]crowd // by address

	logSecond int64
	logged    int
}

// enter makes c the connection of its peer and class, and returns the one that it replaces: a
// node has only one, so the older one is dead or dying. The connection of a node that has not
// proved to be a member replaces nothing.
func (d *admission) enter(c *inConn) *inConn {
	member := c.isMember()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.newest == nil {
		d.newest = make(map[linkKey]*inConn)
	}
	key := linkKey{c.peer, c.wire.class}
	old := d.newest[key]
	if old != nil && old.member.Load() && !member {
		return nil
	}
	d.newest[key] = c
	return old
}

func (d *admission) leave(c *inConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.inside--
	if c == nil {
		return
	}
	if key := (linkKey{c.peer, c.wire.class}); d.newest[key] == c {
		delete(d.newest, key)
	}
}

// mayLog bounds the log lines that unverified nodes can cause.
func (d *admission) mayLog() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now().Unix(); now != d.logSecond {
		d.logSecond, d.logged = now, 0
	}
	d.logged++
	return d.logged <= refusalLogsMax
}

// accept takes connections in until the listener closes.
func (t *TCP) accept() {
	backoff := task.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	for {
		conn, err := t.listener.Accept()
		if err == nil {
			backoff.Reset()
			t.receive(conn)
			continue
		}
		if t.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		// Most likely out of file descriptors, which may become free.
		pause := backoff.Next()
		t.log.Error("accept failed", "err", err, "retry_in", pause)
		if !task.Pause(t.ctx, pause) {
			return
		}
	}
}

// receive starts the goroutine of a new connection.
func (t *TCP) receive(conn net.Conn) {
	from := addressOf(conn)
	if !t.admission.admit(&t.opts.Limits, from) {
		t.refused(conn, "limit", errors.New("too many connections"))
		_ = conn.Close()
		return
	}
	if !t.spawn(func() {
		defer t.admission.gone(from)
		t.welcome(conn)
	}) {
		t.admission.greeted(conn)
		t.admission.leave(nil)
		t.admission.gone(from)
		_ = conn.Close()
	}
}

func (t *TCP) refused(conn net.Conn, reason string, err error) {
	t.opts.Hooks.Refused(reason)
	// A node that starts calls all --join addresses, its own among them.
	if reason == refuseSelf.String() || !t.worthLogging("from "+addressOf(conn).String(), err) {
		return
	}
	if t.admission.mayLog() {
		t.log.Warn("refused a connection", "address", conn.RemoteAddr(), "reason", reason, "err", err)
	}
}

// welcome does the handshake with the dialler and serves the connection until it ends.
func (t *TCP) welcome(conn net.Conn) {
	release := t.closeWith(t.ctx, conn)
	w, hello, version, err := t.greetBack(conn)
	if err != nil {
		if t.ctx.Err() == nil {
			t.refused(conn, reasonOf(err), err)
		}
		t.turnAway(conn, err)
		release()
		t.admission.greeted(conn)
		t.admission.leave(nil)
		return
	}
	t.admission.greeted(conn)
	c := newInConn(t, w, hello)
	t.ins.add(c)
	release()
	if t.ctx.Err() != nil {
		_ = conn.Close() // it may have been closed already
	}
	if !hello.byAddress {
		if old := t.admission.enter(c); old != nil && !hello.renewal {
			t.noteEnd(c.peer, hello.class, nil)
			old.wire.close(closeReplaced, errRetired)
		}
	}
	t.log.Debug("accepted", "peer", hello.self, "class", hello.class, "protocol", version, "address", conn.RemoteAddr())
	info := infoOf(hello, true)
	t.met(info)
	err = c.serve()
	t.opts.Hooks.Closed(hello.class, true, err)
	if !hello.byAddress && c.member.Load() {
		t.noteEnd(c.peer, hello.class, err)
	}
	t.ins.remove(c)
	t.admission.leave(c)
	switch {
	case errors.Is(err, errMalformed):
		t.refused(conn, "malformed", err)
	case errors.Is(err, errCrowded):
		t.refused(conn, "limit", err)
	}
	if !hello.byAddress && c.member.Load() {
		t.judgeEnd(c.peer, true, err)
	}
}

// greetBack secures a connection that was accepted, reads a hello and answers it.
func (t *TCP) greetBack(conn net.Conn) (*wire, *greeting, uint16, error) {
	_ = conn.SetDeadline(time.Now().Add(t.opts.Timing.Handshake))
	cluster := t.opts.ClusterID() // certificate and greeting name the same cluster
	w, err := t.secure(t.ctx, conn, cluster, false)
	if err != nil {
		return nil, nil, 0, err
	}
	hello, err := readHello(w.in)
	if err != nil {
		return nil, nil, 0, err
	}
	version, no := judgeHello(hello, t.opts.Self, cluster)
	if forged := judgeClaim(w.conn, hello); forged != nil {
		no = forged
	}
	if no == nil {
		no = t.judgeMember(hello, hello.byAddress)
	}
	if hook := t.opts.Hooks.Misdialled; hook != nil && no != nil && no.reason == refuseNode && hello.cluster != "" && hello.cluster != cluster {
		hook(infoOf(hello, true))
	}
	answer := t.greeting(greetWelcome, cluster)
	answer.expected = hello.self
	answer.class = hello.class
	if no != nil {
		answer.kind, answer.refusal, answer.text = greetRefusal, no.reason, no.text
	} else {
		answer.versionMin, answer.versionMax = version, version
	}
	if _, err := w.conn.Write(appendGreeting(nil, answer)); err != nil {
		return nil, nil, 0, err
	}
	if no != nil {
		return nil, nil, 0, no
	}
	return w, hello, version, conn.SetDeadline(time.Time{})
}

// member reports whether a dialler that greeted with a cluster is known to be a
// member of ours. Once it is, it stays so.
func (c *inConn) isMember() bool {
	if c.member.Load() {
		return true
	}
	if !fellows(c.cluster, c.tcp.opts.ClusterID()) {
		return false
	}
	c.member.Store(true)
	return true
}

// refuse answers a request that its sender may not make.
func (c *inConn) refuse(m Method) error {
	return kv.Errorf(kv.CodeUnavailable, kv.OutcomeNotApplied,
		"node %s is not known to be of the same cluster as node %s: method %d refused", c.peer, c.tcp.opts.Self, m)
}
