package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/job"
	"github.com/quorate-db/quorate/kv"
)

const (
	// fenceVariable has the locks under which the commands of 'quorate lock' write.
	fenceVariable = envPrefix + "FENCE"

	lockTTLDefault = 15 * time.Second
	// graceWithoutLock is how long a job may take to end if another process may already hold its lock.
	graceWithoutLock = time.Second
)

// lockFlags are the flags of lock.
type lockFlags struct {
	client clientFlags
	key    keyFlag
	opts   client.LockOptions
	value  string
	grace  time.Duration

	jobStderr io.Writer // the stream itself: none of the job's output may be dropped
}

func lockCommand(env lookupEnv) *cobra.Command {
	var l lockFlags
	cmd := &cobra.Command{
		Use: "lock KEY -- COMMAND [ARG]...",

		DisableFlagsInUseLine: true,

		Short: "Run a command on one machine at a time",
		Long: `Acquire a lock, run a command, and release the lock. The exit code is the
command's, or 4 if another process holds the lock.

The job is the command and every process that it starts. It is stopped when the
command exits, when the lock is lost, and when 'quorate lock' is ended by any
signal: all its processes get SIGTERM, and SIGKILL after --grace. The lock is
released when the last one has ended. At a terminal, Ctrl-C goes to the command.

The lock is a key that is renewed while the job runs. If that fails, the job is
stopped before --ttl is over; it then has at most a third of --ttl to end.

Writes that the job makes with 'quorate put', 'restore' and the like are refused
once the lock is lost, because they send QUORATE_FENCE, which the command finds in
its environment. With curl, send it as the header Quorate-Fence.`,
		Example: "  quorate lock jobs/night -- ./backup.sh\n  quorate lock jobs/night --wait 1m -- ./backup.sh --full\n" +
			"  quorate lock web/leader --value 10.0.0.7:8080 -- ./web",
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := l.key.decode(args[0])
			if err != nil {
				return err
			}
			if err := l.complete(cmd); err != nil {
				return err
			}
			if _, err := exec.LookPath(args[1]); err != nil {
				return err
			}
			return l.client.withClient(func(c *client.Client) error { return l.run(cmd, c, key, args[1:]) })
		},
	}
	l.client.addTo(cmd, env, formatPlain)
	l.key.addTo(cmd)
	host, _ := os.Hostname()
	flags := cmd.Flags()
	flags.DurationVar(&l.opts.TTL, "ttl", lockTTLDefault, "how long others wait if this machine fails; unless set, at least three times --grace")
	flags.DurationVar(&l.grace, "grace", 5*time.Second, "how long the job may take to end after SIGTERM; it keeps the lock meanwhile")
	flags.Var((*spanFlag)(&l.opts.Wait), "wait", "how long to wait while another process holds the lock")
	flags.StringVar(&l.value, "value", "", "what to store in the key, for others to read (default: host and process)")
	l.opts.Value = fmt.Appendf(nil, "%s, process %d", host, os.Getpid())
	return cmd
}

// notice returns how long a job has to stop if its lock cannot be renewed.
func (l *lockFlags) notice() time.Duration { return min(l.grace, l.opts.TTL/3) }

// margin returns how long before the lock can expire its job is killed. Processes need a moment to die,
// and the clocks of two machines do not run at quite the same rate.
func (l *lockFlags) margin() time.Duration { return l.opts.TTL / 20 }

// complete checks the flags, and derives the lock's options from them.
func (l *lockFlags) complete(cmd *cobra.Command) error {
	if l.grace < 0 || l.opts.TTL < 0 {
		return usagef("--ttl and --grace must not be negative")
	}
	if l.opts.TTL == 0 || !cmd.Flags().Changed("ttl") {
		l.opts.TTL = max(lockTTLDefault, 3*min(l.grace, kv.TTLMax/3))
	}
	if l.value != "" {
		l.opts.Value = []byte(l.value)
	}
	l.opts.Grace = l.notice() + l.margin()
	return nil
}

// run runs a command under a lock.
func (l *lockFlags) run(cmd *cobra.Command, c *client.Client, key string, args []string) error {
	l.jobStderr = cmd.ErrOrStderr()
	spoolMessages(cmd) // a message that cannot be written must not hold up the renewals

	// A signal ends the wait for the lock, but not its renewals: the job keeps the lock while it stops.
	ctx, cancel := context.WithCancel(context.WithoutCancel(cmd.Context()))
	defer cancel()
	detach := context.AfterFunc(cmd.Context(), cancel)
	l.opts.Refused = func(err error) {
		fmt.Fprintf(cmd.ErrOrStderr(), "quorate: a renewal of the lock was refused; the job is stopped unless one succeeds in time: %v\n", err)
	}
	lock, err := c.Lock(ctx, key, l.opts)
	detach()
	if client.IsConditionFailed(err) {
		return exitError{exitCondition, heldBy(cmd.Context(), c, key)}
	}
	if err != nil {
		return err
	}
	signals := make(chan os.Signal, 1)
	job.Notify(signals)
	broken, stopWatching := watchLock(ctx, c, key, lock.Version())
	result, err := l.runJob(cmd, lock, args, signals, broken)
	stopWatching()
	signal.Stop(signals)

	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.opts.TTL)
	defer cancel()
	if err := lock.Release(release); err != nil && !client.IsConditionFailed(err) {
		fmt.Fprintf(cmd.ErrOrStderr(), "quorate: the lock was not released and expires within %s: %v\n", l.opts.TTL, err)
	}
	if err != nil {
		return err
	}
	if result.Leftovers {
		fmt.Fprintln(cmd.ErrOrStderr(), "quorate: the command left processes behind, and they were stopped")
	}
	if result.Killed {
		fmt.Fprintln(cmd.ErrOrStderr(), "quorate: the job did not end in time after SIGTERM, and was killed; see --grace")
	}
	return exitError{code: result.Code}
}

// watchLock returns a channel that is closed when a lock's key is deleted or overwritten. The next holder
// can begin at once then, so waiting for a renewal to fail takes too long. That remains the fallback.
func watchLock(ctx context.Context, c *client.Client, key string, version kv.Version) (broken <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	changed := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for event, err := range c.Watch(ctx, client.Watch{Keys: []string{key}, Since: version, KeysOnly: true}) {
			if err == nil && (event.Type == client.EventPut || event.Type == client.EventDelete) {
				close(changed)
				return
			}
		}
	})
	return changed, func() { cancel(); wg.Wait() }
}

// runJob returns when no process of the job is left. Until then it moves the job's deadline with each
// renewal of the lock.
func (l *lockFlags) runJob(cmd *cobra.Command, lock *client.Lock, args []string, signals <-chan os.Signal, broken <-chan struct{}) (job.Result, error) {
	if cmd.Context().Err() != nil {
		return job.Result{}, exitError{exitFailure, "interrupted; the command was not started"}
	}
	deadline := lock.Deadline().Add(-l.margin())
	j, err := job.Start(job.Command{
		Args: args, Env: append(os.Environ(), fenceVariable+"="+client.Fence(lock.Context())),
		Stdin: cmd.InOrStdin(), Stdout: cmd.OutOrStdout(), Stderr: l.jobStderr,
		Grace: l.grace, Notice: l.notice(), Deadline: deadline,
	})
	if err != nil {
		return job.Result{}, err
	}
	interrupted, lost := cmd.Context().Done(), lock.Context().Done()
	keyboard, _ := cmd.InOrStdin().(*os.File)
	if terminal(cmd.InOrStdin()) {
		interrupted = nil // Ctrl-C ends that context too; the signal itself decides
	}
	tick := time.NewTicker(min(max(l.opts.TTL/100, 5*time.Millisecond), time.Second))
	defer tick.Stop()
	update := func() {
		if end := lock.Deadline(); !end.IsZero() && broken != nil {
			deadline = end.Add(-l.margin())
		} else if time.Until(deadline) > graceWithoutLock {
			deadline = time.Now().Add(graceWithoutLock)
		}
		j.SetDeadline(deadline)
	}
	lose := func(cause error) {
		update()
		if j.Stop(); lost != nil {
			lost = nil
			reportLoss(cmd, cause)
		}
	}
	for {
		select {
		case <-tick.C:
			update()
		case sig := <-signals:
			// The command has got Ctrl-C and Ctrl-\ from the terminal too, and decides what they mean.
			if typed := (sig == syscall.SIGINT || sig == syscall.SIGQUIT) && keyboard != nil && job.InForeground(keyboard); !typed {
				j.Stop()
			}
		case <-interrupted:
			interrupted = nil
			j.Stop()
		case <-lost:
			lose(context.Cause(lock.Context()))
		case <-broken:
			broken = nil
			lose(errors.New("its key was deleted or overwritten, or has expired"))
		case <-j.Done():
			// The supervisor may have been the first to notice, or this process was paused.
			if lost != nil && time.Until(deadline) <= l.notice() {
				reportLoss(cmd, cmp.Or(context.Cause(lock.Context()), errors.New("it was not renewed in time")))
			}
			return j.Wait()
		}
	}
}

func reportLoss(cmd *cobra.Command, cause error) {
	fmt.Fprintf(cmd.ErrOrStderr(), "quorate: the lock is lost, so the command is stopped: %v\n", cause)
}

// heldBy describes the holder of a lock.
func heldBy(ctx context.Context, c *client.Client, key string) string {
	holder := "another process"
	if item, err := c.Get(ctx, key, client.ReadOptions{}); err == nil && len(item.Value) > 0 {
		holder = shown(string(item.Value))
	}
	return fmt.Sprintf("%s is held by %s; --wait waits for it", shown(key), holder)
}
