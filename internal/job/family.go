package job

import (
	"os"
	"syscall"
	"time"
)

// identity names a process. The system reuses ids, so the start time is part of it.
type identity struct {
	pid     int
	started int64
}

// process is a row of the system's table of processes.
type process struct {
	identity
	parent int
}

// family finds the descendants of this process. Where orphans cannot be adopted, it remembers the
// descendants that it has seen, and so must scan regularly.
type family struct {
	known  map[identity]bool
	before map[identity]bool // descendants that are older than the job
}

func newFamily() *family {
	f := &family{}
	f.scan()
	f.before, f.known = f.known, nil
	return f
}

// scan returns the ids of the members.
func (f *family) scan() []int { return f.find(os.Getpid(), processes()) }

// find returns the members that are in a table, each parent before its children.
func (f *family) find(root int, table []process) []int {
	children := map[int][]process{}
	for _, p := range table {
		children[p.parent] = append(children[p.parent], p)
	}
	var pids []int
	found := map[identity]bool{}
	var add func(p process)
	add = func(p process) {
		if found[p.identity] || f.before[p.identity] {
			return
		}
		found[p.identity], pids = true, append(pids, p.pid)
		for _, child := range children[p.pid] {
			add(child)
		}
	}
	for _, p := range children[root] {
		add(p)
	}
	for _, p := range table {
		if f.known[p.identity] {
			add(p)
		}
	}
	f.known = found
	return pids
}

// signal sends a signal to all members, and returns their ids. Parents get it first, so that a shell
// does not go on to its next command when the present one ends.
func (f *family) signal(sig syscall.Signal) []int {
	pids := f.scan()
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // a process of another user stays a member until it ends
	}
	return pids
}

// trackUntil keeps the family up to date until it receives from done, and returns what it received.
func (f *family) trackUntil(done <-chan error) error {
	if adopts {
		return <-done
	}
	for {
		select {
		case err := <-done:
			return err
		case <-time.After(checkInterval):
			f.scan()
		}
	}
}
