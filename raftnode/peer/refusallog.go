package peer

import (
	"time"
)

// failureLogEvery is how often the same failure to connect is logged.
const failureLogEvery = 30 * time.Second

// worthLogging reports whether a failure with a peer or an address has not been logged recently.
func (t *TCP) worthLogging(with string, err error) bool {
	ok, _ := t.failures.Allow(with+": "+err.Error(), failureLogEvery)
	return ok
}

// logRefusal logs that a call by address was refused. The caller logs unreachable addresses.
func (t *TCP) logRefusal(address string, err error) {
	reason := reasonOf(err)
	if reason != "malformed" && reason != refuseSelf.String() && t.worthLogging(address, err) {
		t.log.Warn("refused", "address", address, "reason", reason, "err", err)
	}
}
