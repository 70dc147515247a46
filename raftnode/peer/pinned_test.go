package peer

import (
	"testing"

	"github.com/quorate-db/quorate/internal/testing/pinned"
)

func TestFormatsArePinned(t *testing.T) {
	pinned.Bytes(t, "greeting", protocolMin, appendGreeting(nil, &greeting{
		kind: greetHello, versionMin: 1, versionMax: 2, class: ClassControl, byAddress: true, self: 3, expected: 4, clockUs: 5,
		cluster: "cluster", advertise: "host:7101", text: "text", renewal: true,
	}))
}
