package peer

import (
	"bufio"
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/quorate-db/quorate/internal/testing/sample"
	"github.com/quorate-db/quorate/kv"
)

// noiseFrames is how many malformed frames and greetings are decoded. QUORATE_SOAK multiplies it.
const noiseFrames = 100_000

// heap returns the number of live bytes.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// spoil changes valid bytes. Half of the time it repairs the checksum, so that the code after that
// check is tested too.
func spoil(rnd *rand.Rand, sound []byte) []byte {
	data := bytes.Clone(sound)
	for range 1 + rnd.IntN(4) {
		switch rnd.IntN(5) {
		case 0:
			data[rnd.IntN(len(data))] ^= byte(1 + rnd.IntN(255))
		case 1:
			data = data[:1+rnd.IntN(len(data))]
		case 2: // a length, most likely
			data[rnd.IntN(min(8, len(data)))] = [...]byte{0, 1, 0x7f, 0x80, 0xff}[rnd.IntN(5)]
		case 3:
			for i := range 1 + rnd.IntN(8) {
				data = append(data, byte(rnd.Uint32()>>i))
			}
		case 4:
			i := rnd.IntN(len(data))
			data = append(data[:i:i], data[min(len(data), i+1+rnd.IntN(8)):]...)
		}
		if len(data) == 0 {
			data = []byte{byte(rnd.Uint32())}
		}
	}
	if rnd.IntN(2) == 0 && len(data) > 4 {
		data = seal(data)
	}
	return data
}

// sounds returns valid frames and greetings, from which the noise is made.
func sounds() (greetings, frames [][]byte) {
	for kind := greetHello; kind <= greetRefusal; kind++ {
		greetings = append(greetings, appendGreeting(nil, &greeting{kind: kind, versionMin: 1, versionMax: 1, self: 9, expected: 1, cluster: "test", advertise: "a.example:1", text: "no"}))
	}
	for kind := kindRequest; kind < kindEnd; kind++ {
		frames = append(frames, appendFrame(nil, frameHeader{kind: kind, method: uint16(MethodTerms), id: 7, left: 1000}, bytes.Repeat([]byte{1, 2, 3}, 20)))
	}
	return greetings, append(frames, appendFrame(nil, frameHeader{kind: kindFailure, id: 1}, encodeFailure(errors.New("x"))))
}

// TestNoiseInTheDecoders: no input, before or after the handshake, ends the process or leaks
// memory.
func TestNoiseInTheDecoders(t *testing.T) {
	greetings, frames := sounds()
	rnd := rand.New(rand.NewPCG(1, 7))
	before := heap()
	taken := 0
	in := bufio.NewReaderSize(nil, wireReadBytes)
	times := sample.Size(t, noiseFrames)
	for range times {
		if rnd.IntN(2) == 0 {
			in.Reset(bytes.NewReader(spoil(rnd, greetings[rnd.IntN(len(greetings))])))
			if g, err := readGreeting(in); err == nil {
				taken++
				_, _ = judgeHello(g, 1, "test")
				_ = judgeWelcome(g, &greeting{kind: greetHello, self: 1, versionMin: 1, versionMax: 1})
			}
			continue
		}
		in.Reset(bytes.NewReader(spoil(rnd, frames[rnd.IntN(len(frames))])))
		for {
			h, payload, err := readFrame(in, frameUnverifiedMax)
			if err != nil {
				break
			}
			taken++
			_ = goodbye(h, payload)
			_, _ = decodeFailure(payload)
		}
	}
	if grown := heap() - before; grown > 8<<20 {
		t.Errorf("%d bytes were leaked", grown)
	}
	if taken < 100 {
		t.Errorf("only %d were decoded: the checksum stops the noise", taken)
	}
	t.Logf("%d malformed, %d decoded", times, taken)
}

// TestNoiseAtThePort sends noise over connections. Each is closed, and a member is served
// meanwhile. TestMain checks that no goroutine is left.
func TestNoiseAtThePort(t *testing.T) {
	var n Loopback
	m := n.started(t, 1)
	a := n.started(t, 2)
	reach(t, a, 1)
	greetings, frames := sounds()
	rnd := rand.New(rand.NewPCG(2, 7))
	for i := range sample.Size(t, 500) {
		c := rawDial(t, n.Address(1))
		if i%2 == 0 {
			_, _ = c.Write(spoil(rnd, greetings[rnd.IntN(len(greetings))]))
		} else {
			c.greet(t, func(g *greeting) {
				g.self = kv.NodeID(100 + i)
				if i%4 == 1 {
					g.cluster = ""
				}
			})
			for range 20 {
				if _, err := c.Write(spoil(rnd, frames[rnd.IntN(len(frames))])); err != nil {
					break
				}
			}
		}
		_ = c.Close()
		if i%100 == 0 {
			if got := await(t, "a member", ask(a, 1, MethodTerms, []byte("x"), patience)); got.err != nil {
				t.Fatal(got.err)
			}
		}
	}
	eventually(t, "they are gone", func() bool {
		m.admission.mu.Lock()
		defer m.admission.mu.Unlock()
		return m.admission.greeting == 0 && m.admission.unverified == 0 && len(m.admission.crowds) <= 1 && m.admission.inside <= int(classCount)
	})
}
