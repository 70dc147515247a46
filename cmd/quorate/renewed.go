package main

import (
	"crypto/tls"
	"os"
	"sync"
	"time"
)

// tokenGrace lets a token's file be replaced in several steps. After it, a missing token means a logout.
const tokenGrace = 2 * time.Second

// rereadable reports whether the files that are named can be read more than once. A pipe or a
// terminal would block, or lose its input.
func rereadable(paths ...string) bool {
	for _, path := range paths {
		if info, err := os.Stat(path); path != "" && (err != nil || !info.Mode().IsRegular()) {
			return false
		}
	}
	return true
}

// tokenSource returns the function that reads the token again, nil if that is not possible.
func (f *clientFlags) tokenSource() func() (string, error) {
	if !rereadable(f.tokenFile) {
		return nil
	}
	return f.credential
}

// tlsSource returns the function that reads certificates and authorities again, nil if that is not
// possible. While the files do not fit together, as during a renewal, it returns the last good result.
func (f *clientFlags) tlsSource(last *tls.Config) func() *tls.Config {
	if last == nil || !rereadable(f.caFile, f.certFile, f.keyFile) {
		return nil
	}
	var mu sync.Mutex
	return func() *tls.Config {
		mu.Lock()
		defer mu.Unlock()
		if config, err := f.tls(); err == nil && config != nil {
			last = config
		}
		return last
	}
}
