package kv

import "time"

// ExpiryDelayMax is how long after its expiry a request may still find a key, by its shard's time.
// A key that is left after that is overdue.
const ExpiryDelayMax = time.Second
