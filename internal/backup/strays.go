package backup

import (
	"fmt"
	"strings"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/kv"
)

// strays finds the keys that changes have written under other keyspaces than those of their base.
// A follower cannot see a keyspace that is created and dropped between two of its checks. Such keys
// would be restored without their keyspace and their leases.
type strays struct {
	keyspaces []Keyspace
	keys      map[string]bool
	since     kv.Version // from which there has always been one
}

func straysOf(b *Backup) *strays { return &strays{keyspaces: b.Keyspaces, keys: map[string]bool{}} }

// note follows a change.
func (s *strays) note(l *line) {
	unknown := l.Revision == 0 && l.Format < formatRules // earlier releases have archived no revisions
	switch key := l.key(); {
	case l.Type == client.EventTouch:
	case l.Type == client.EventDelete || unknown || belongs(key, l.Revision, s.keyspaces):
		delete(s.keys, key)
	default:
		if len(s.keys) == 0 {
			s.since = l.Version
		}
		s.keys[key] = true
	}
}

// check returns an error if the changes have left any such key.
func (s *strays) check() error {
	if len(s.keys) == 0 {
		return nil
	}
	return fmt.Errorf("the keyspaces at %s were not those of the backup, so that state cannot be restored; --at %s selects the last state before it",
		moment(s.since), s.since-1)
}

// belongs reports whether a key with a revision, 0 for none, can have been written under these keyspaces.
func belongs(key string, revision int64, keyspaces []Keyspace) bool {
	for _, k := range keyspaces {
		if strings.HasPrefix(key, string(k.Prefix)) {
			return revision != 0 || k.Stage == stageDropping // an emptied shard takes plain keys at once
		}
	}
	return revision == 0
}
