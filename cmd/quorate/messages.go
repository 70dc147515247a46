package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/internal/spool"
)

// spoolMessages makes a long-running command independent of the reader of its standard error. The
// function execute closes the spool, after the command's last message.
func spoolMessages(cmd *cobra.Command) *spool.Writer {
	if w, ok := cmd.ErrOrStderr().(*spool.Writer); ok {
		return w
	}
	// A write to a closed pipe now returns an error. Child processes would inherit signal.Ignore.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	w := spool.Start(cmd.ErrOrStderr())
	w.OnDropped(func(lines uint64) {
		fmt.Fprintf(w, "quorate: %d messages were dropped, because standard error did not accept them\n", lines)
	})
	cmd.SetErr(w)
	return w
}
