package job

import (
	"encoding/gob"
	"errors"
	"math"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// supervisorName is the supervisor's argument 0. It is unlike the caller's name, so that killing
// processes by name does not kill both.
const supervisorName = "job-supervisor"

const (
	// checkInterval bounds the supervisor's sleep: timers stand still while the machine is suspended.
	checkInterval = 100 * time.Millisecond
	// killInterval is how often SIGKILL is repeated, for processes that were forked meanwhile.
	killInterval = 20 * time.Millisecond
	// settleTime lets processes that end with the command, such as a filter of its output, finish.
	settleTime = 200 * time.Millisecond
)

// The supervisor takes over in init, so that every program that imports this package, its tests
// included, can be one. There it also runs on the main thread, whose end the command is told of.
func init() {
	if len(os.Args) != 2 || os.Args[0] != supervisorName {
		return
	}
	fd, err := strconv.Atoi(os.Args[1])
	if err != nil {
		os.Exit(2)
	}
	syscall.CloseOnExec(fd)
	conn := os.NewFile(uintptr(fd), "caller")
	_ = gob.NewEncoder(conn).Encode(supervise(gob.NewDecoder(conn)))
	syscall.Exit(0) // without the exit hooks of a test binary
}

// instant is a time on a clock that all processes share, and that is never set.
type instant time.Duration

const never = instant(math.MaxInt64)

func now() instant {
	var t unix.Timespec
	if err := unix.ClockGettime(clockID, &t); err != nil {
		panic(err)
	}
	return instant(t.Nano())
}

// onClock converts a time. A pause between the two readings makes the result early, never late.
func onClock(t time.Time) instant {
	start := now()
	return start + instant(max(time.Until(t), 0))
}

// The caller sends one plan and then orders. The supervisor answers with one report, as it ends.
type (
	plan struct {
		Path          string
		Args          []string
		Grace, Notice time.Duration
		Deadline      instant
	}
	order struct {
		Stop     bool
		Deadline instant // unless Stop
	}
	report struct {
		Result  Result
		Failure string
	}
)

// supervisor is the state of a job.
type supervisor struct {
	plan
	members *family
	command int     // its process id; 0 once it has ended
	stopAt  instant // when to send SIGTERM, whatever the deadline
	killAt  instant // when to send SIGKILL, whatever the deadline; never before SIGTERM
	asked   bool    // the stop has a reason other than the command's end
	result  Result
}

// supervise runs a job until none of its processes is left. Its goroutines end with the process.
func supervise(from *gob.Decoder) report {
	signals := make(chan os.Signal, 1)
	Notify(signals)
	s := supervisor{members: newFamily(), stopAt: never, killAt: never}
	if err := errors.Join(from.Decode(&s.plan), adoptOrphans()); err != nil {
		return report{Failure: err.Error()}
	}
	if now() >= s.Deadline {
		return report{Failure: "the command was not started because its time was already over"}
	}
	var err error
	s.command, err = syscall.ForkExec(s.Path, s.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: commandAttributes()})
	if err != nil {
		return report{Failure: "start " + s.Path + ": " + err.Error()}
	}
	// Invariants 1 and 2. A new process group would not do: a parent in another group of the same
	// session changes when the kernel sends SIGHUP to the caller's group.
	_, _ = syscall.Setsid() // fails only for the leader of a group

	orders, exits := make(chan order), make(chan exit)
	go receive(from, orders)
	go reap(exits)
	for exits != nil || !adopts && len(s.members.scan()) > 0 {
		select {
		case o := <-orders:
			if o.Stop {
				s.stopAt, s.asked = 0, true
			} else {
				s.Deadline = o.Deadline
			}
		case <-signals:
			s.stopAt, s.asked = 0, true
		case e, more := <-exits:
			if !more {
				exits = nil
			} else if e.pid == s.command {
				s.command, s.result.Code, s.stopAt = 0, e.code, min(s.stopAt, now()+instant(settleTime))
			}
		case <-time.After(s.act()):
		}
	}
	return report{Result: s.result}
}

// act sends the signals that are due, and returns the time until it must be called again.
func (s *supervisor) act() time.Duration {
	t := now()
	if s.killAt == never {
		if termAt := min(s.stopAt, s.Deadline-instant(s.Notice)); t < termAt {
			if !adopts {
				s.members.scan()
			}
			return min(time.Duration(termAt-t), checkInterval)
		}
		s.killAt = t + instant(min(s.Grace, time.Duration(never-t-1)))
		s.result.Leftovers = s.signal(syscall.SIGTERM) && s.command == 0 && !s.asked
		s.signal(syscall.SIGCONT) // a stopped process could not handle it
		return 0
	}
	if killAt := min(s.killAt, s.Deadline); t < killAt {
		return min(time.Duration(killAt-t), checkInterval)
	}
	s.killAt = 0 // a later deadline does not save what is left
	s.result.Killed = s.signal(syscall.SIGKILL) || s.result.Killed
	return killInterval
}

// signal sends a signal to all processes of the job, and reports whether there were any.
func (s *supervisor) signal(sig syscall.Signal) bool {
	pids := s.members.signal(sig)
	if s.command != 0 && !slices.Contains(pids, s.command) { // the system does not list processes
		return syscall.Kill(s.command, sig) == nil
	}
	return len(pids) > 0
}

// receive passes on the caller's orders. The caller's end counts as an order to stop.
func receive(from *gob.Decoder, orders chan<- order) {
	for {
		var o order
		if from.Decode(&o) != nil {
			orders <- order{Stop: true}
			return
		}
		orders <- o
	}
}

// exit is the end of a child process.
type exit struct{ pid, code int }

// reap reports each child that ends, and closes exits when there are no more children.
func reap(exits chan<- exit) {
	defer close(exits)
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return
		case status.Signaled():
			exits <- exit{pid, 128 + int(status.Signal())}
		default:
			exits <- exit{pid, status.ExitStatus()}
		}
	}
}

// Notify relays the signals that ask a process to end. Those that are ignored, as under nohup, stay
// ignored, and so a command inherits that.
func Notify(c chan<- os.Signal) {
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		if !signal.Ignored(sig) {
			signal.Notify(c, sig)
		}
	}
}
