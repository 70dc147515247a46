package backup

import "github.com/quorate-db/quorate/internal/bulk"

// Requests to a target are repeated like those to the cluster.
const (
	patience = bulk.Patience
	pause    = bulk.Pause
)

// fetch reads a page of a range.
var fetch = bulk.Page
