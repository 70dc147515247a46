package access

// certificatePrefix begins the name of a token that stands for the certificates with the common name
// that follows.
const certificatePrefix = "cert:"

// FindCertificate returns the newest valid token that stands for a common name, nil if there is none.
func (t *Table) FindCertificate(commonName string, nowMs int64) (found *Credential) {
	for _, c := range t.byCommonName[commonName] {
		if !c.Expired(nowMs) && (found == nil || c.Token.CreatedMs > found.Token.CreatedMs) {
			found = c
		}
	}
	return found
}
