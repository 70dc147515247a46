// Package job runs a command, and stops it together with all processes that it has started.
//
// The caller can be killed or paused at any time, so a second process does the stopping: the
// supervisor, which is this executable started again. It is the command's parent, and on Linux it
// adopts every orphan below it. It ends only when no process of the job is left.
//
// # Invariants
//
//  1. The command stays in the caller's process group and session, so a terminal treats it as if the
//     caller's shell had started it.
//  2. The supervisor is in a session of its own, so no signal for that group or terminal reaches it.
//  3. The supervisor kills the job at its deadline, whether or not the caller still runs.
//  4. If the supervisor dies, the caller kills the job.
package job

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Command describes a job.
type Command struct {
	Args           []string // the first is looked up in PATH
	Env            []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer

	Grace    time.Duration // from SIGTERM to SIGKILL, unless the deadline comes first
	Deadline time.Time     // when the job gets SIGKILL; see Job.SetDeadline
	Notice   time.Duration // how long before the deadline it gets SIGTERM
}

// Result describes how a job ended.
type Result struct {
	Code      int  // the command's exit code, or 128 plus the number of the signal that ended it
	Leftovers bool // the command ended by itself, and processes that it had started were stopped
	Killed    bool // a process outlasted SIGTERM, and got SIGKILL
}

// Job is a running command. Its methods are for one goroutine.
type Job struct {
	conn   *os.File
	orders *gob.Encoder

	done   chan struct{}
	result Result
	err    error
}

// Start starts a job. The calling process must start no other processes until the job has ended:
// it would take them for the job's if the supervisor died.
func Start(c Command) (*Job, error) {
	path, err := exec.LookPath(c.Args[0])
	if err != nil {
		return nil, err
	}
	self, err := executable()
	if err != nil {
		return nil, fmt.Errorf("start the supervisor: %w", err)
	}
	if err := adoptOrphans(); err != nil {
		return nil, err
	}
	conn, theirs, err := socketPair()
	if err != nil {
		return nil, fmt.Errorf("start the supervisor: %w", err)
	}
	members := newFamily()
	supervisor := &exec.Cmd{
		Path: self, Args: []string{supervisorName, strconv.Itoa(theirs)}, Env: c.Env,
		Stdin: c.Stdin, Stdout: c.Stdout, Stderr: c.Stderr, WaitDelay: time.Second,
	}
	err = supervisor.Start()
	_ = unix.Close(theirs)
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("start the supervisor: %w", err)
	}
	j := &Job{conn: conn, orders: gob.NewEncoder(conn), done: make(chan struct{})}
	// If the supervisor is gone, this fails, and wait reports it.
	_ = j.orders.Encode(plan{Path: path, Args: c.Args, Grace: c.Grace, Notice: c.Notice, Deadline: onClock(c.Deadline)})
	go j.wait(supervisor, members)
	return j, nil
}

// socketPair returns the caller's end of a connection, and the descriptor that the supervisor inherits.
// exec.Cmd.ExtraFiles would replace descriptor 3, which the user may have opened for the command.
func socketPair() (ours *os.File, theirs int, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, 0, err
	}
	defer unix.Close(fds[1])
	unix.CloseOnExec(fds[0])
	const aboveTheUsual = 100 // a starting process uses low descriptors to rearrange its own
	if err = unix.SetNonblock(fds[0], true); err == nil {
		theirs, err = unix.FcntlInt(uintptr(fds[1]), unix.F_DUPFD, aboveTheUsual)
	}
	if err != nil {
		_ = unix.Close(fds[0])
		return nil, 0, err
	}
	return os.NewFile(uintptr(fds[0]), "supervisor"), theirs, nil
}

// SetDeadline moves the job's deadline. A job that has got SIGTERM goes on stopping.
func (j *Job) SetDeadline(t time.Time) { _ = j.orders.Encode(order{Deadline: onClock(t)}) }

// Stop sends SIGTERM to all processes of the job, and SIGKILL after the grace period. It does not wait.
func (j *Job) Stop() { _ = j.orders.Encode(order{Stop: true}) }

// Done returns a channel that is closed when no process of the job is left.
func (j *Job) Done() <-chan struct{} { return j.done }

// Wait waits until no process of the job is left.
func (j *Job) Wait() (Result, error) {
	<-j.done
	return j.result, j.err
}

func (j *Job) wait(supervisor *exec.Cmd, members *family) {
	defer close(j.done)
	defer j.conn.Close()
	var r report
	reported := make(chan error, 1)
	go func() { reported <- gob.NewDecoder(j.conn).Decode(&r) }()
	err := members.trackUntil(reported)
	if err != nil { // invariant 4
		_ = supervisor.Process.Kill()
		for pids := members.signal(syscall.SIGKILL); len(pids) > 0; pids = members.signal(syscall.SIGKILL) {
			time.Sleep(killInterval)
			for _, pid := range pids {
				_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
			}
		}
		r.Failure = "the command was killed because its supervisor process ended"
	}
	_ = supervisor.Wait()
	if j.result = r.Result; r.Failure != "" {
		j.err = errors.New(r.Failure)
	}
}

// InForeground reports whether the keys of the terminal f, such as Ctrl-C, signal this process, and
// with it a job.
func InForeground(f *os.File) bool {
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}
