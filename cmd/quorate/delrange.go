package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
)

// deleteNoteEvery is how often a long delete prints its progress where no terminal shows it.
const deleteNoteEvery = 10 * time.Second

// deleteInSteps deletes a range of any size, and shows its progress on standard error.
func deleteInSteps(cmd *cobra.Command, c *client.Client, r client.Range) (client.DeleteResult, error) {
	w, noted := cmd.ErrOrStderr(), time.Now()
	var p bulk.Progress
	stop := showCount(w, "deleting", &p)
	deleted, err := c.DeleteInSteps(cmd.Context(), r, func(deleted int) {
		p.Done.Store(int64(deleted))
		if !terminal(w) && time.Since(noted) >= deleteNoteEvery {
			noted = time.Now()
			fmt.Fprintf(w, "%d keys deleted so far\n", deleted)
		}
	})
	stop()
	if err != nil && deleted > 0 {
		fmt.Fprintf(w, "at least %d keys were deleted; run the command again for the rest\n", deleted)
	}
	return client.DeleteResult{Deleted: deleted}, err
}
