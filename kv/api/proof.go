package api

import (
	"crypto/sha256"
	"encoding/hex"
)

// The headers with which a client asks GET /livez which node it has reached.
const (
	HeaderChallenge = "Quorate-Challenge"
	HeaderProof     = "Quorate-Proof"
)

// Proof returns a node's response to a challenge. It discloses neither id, and a server that does
// not know both cannot compute it.
func Proof(cluster, node, challenge string) string {
	sum := sha256.Sum256([]byte(cluster + " " + node + " " + challenge))
	return hex.EncodeToString(sum[:])
}
