package bulk

// Existing says what a restore or an import does with keys that the cluster has already.
type Existing string

const (
	// Refuse writes nothing if there is such a key.
	Refuse Existing = ""
	// Keep writes only the keys that do not exist. It continues an interrupted job.
	Keep Existing = "keep"
	// Replace writes all keys.
	Replace Existing = "replace"
)
