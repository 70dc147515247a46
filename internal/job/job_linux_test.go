package job

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// spread starts a child, a process in another session and an orphan. Each prints its id.
const spread = `worker='echo $$; exec sleep 1000'
sh -c "$worker" &
setsid sh -c "$worker" &
(setsid sh -c "$worker" &)
`

// run is a job under test.
type run struct {
	*Job
	t     *testing.T
	input *os.File
	out   *bufio.Reader
}

func start(t *testing.T, script string, c Command) *run {
	t.Helper()
	stdin, input, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	output, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	defer stdout.Close()
	output.SetReadDeadline(time.Now().Add(time.Minute))
	c.Args, c.Stdin, c.Stdout, c.Deadline = []string{"sh", "-c", script}, stdin, stdout, time.Now().Add(time.Hour)
	j, err := Start(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.SetDeadline(time.Now()); j.Wait(); input.Close(); output.Close() })
	return &run{j, t, input, bufio.NewReader(output)}
}

// numbers reads the next n lines of the job's output.
func (r *run) numbers(n int) []int {
	r.t.Helper()
	out := make([]int, n)
	for i := range out {
		if _, err := fmt.Fscanln(r.out, &out[i]); err != nil {
			r.t.Fatal(err)
		}
	}
	return out
}

// ends waits for the job's end, and checks that the given processes have ended before.
func (r *run) ends(pids []int) (Result, error) {
	r.t.Helper()
	select {
	case <-r.Done():
	case <-time.After(time.Minute):
		r.t.Fatal("the job does not end")
	}
	for _, pid := range pids {
		if syscall.Kill(pid, syscall.SIGKILL) == nil {
			r.t.Errorf("process %d has outlived the job", pid)
		}
	}
	return r.Wait()
}

func TestNoProcessOutlivesTheJob(t *testing.T) {
	const deaf = "trap '' TERM\n" // children inherit that
	stop := func(r *run) { r.Stop() }
	for name, c := range map[string]struct {
		prelude string
		command Command
		end     func(*run)
		want    Result
	}{
		"the command exits": {"", Command{Grace: time.Hour}, func(r *run) { r.input.Close() }, Result{Code: 7, Leftovers: true}},
		"stop":              {"", Command{Grace: time.Hour}, stop, Result{Code: 143}},
		"grace is over":     {deaf, Command{Grace: time.Millisecond}, stop, Result{Code: 137, Killed: true}},
		"notice": {"", Command{Grace: time.Hour, Notice: 30 * time.Minute},
			func(r *run) { r.SetDeadline(time.Now().Add(30 * time.Minute)) }, Result{Code: 143}},
		"deadline before the end of grace": {deaf, Command{Grace: time.Hour},
			func(r *run) { r.Stop(); r.SetDeadline(time.Now().Add(time.Millisecond)) }, Result{Code: 137, Killed: true}},
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, c.prelude+spread+"read line; exit 7", c.command)
			pids := r.numbers(3)
			syscall.Kill(pids[0], syscall.SIGSTOP)
			c.end(r)
			if got, err := r.ends(pids); err != nil || got != c.want {
				t.Errorf("%+v, %v; want %+v", got, err, c.want)
			}
		})
	}
}

func TestJobLastsWhileAChildCleansUp(t *testing.T) {
	r := start(t, `sh -c 'trap "echo 2; read line; exit" TERM; echo 1; while :; do sleep 0.05; done'; echo not reached`, Command{Grace: time.Hour})
	r.numbers(1)
	r.Stop()
	r.numbers(1)
	select {
	case <-r.Done():
		t.Fatal("the job has ended before its child")
	case <-time.After(2 * settleTime):
	}
	r.input.Close()
	if got, err := r.ends(nil); err != nil || got != (Result{Code: 143}) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestSupervisorIsKilled(t *testing.T) {
	r := start(t, "echo $PPID\n"+spread+"read line", Command{Grace: time.Hour})
	pids := r.numbers(4)
	syscall.Kill(pids[0], syscall.SIGKILL)
	if _, err := r.ends(pids); err == nil || !strings.Contains(err.Error(), "supervisor") {
		t.Errorf("error: %v", err)
	}
}

func TestCommandThatCannotStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "no-program")
	if err := os.WriteFile(path, []byte{0}, 0o700); err != nil {
		t.Fatal(err)
	}
	for want, c := range map[string]Command{
		"exec format error": {Args: []string{path}, Deadline: time.Now().Add(time.Hour)},
		"already over":      {Args: []string{"true"}, Deadline: time.Now()},
	} {
		j, err := Start(c)
		if err == nil {
			_, err = j.Wait()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
