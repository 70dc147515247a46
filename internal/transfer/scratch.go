package transfer

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// scratch is temporary storage. It is written from beginning to end, and then read.
type scratch interface {
	io.WriteCloser
	io.ReaderAt
}

// newScratch returns a file without a name, which disappears even if the process is killed. Where no
// such file can be made, as in a container without /tmp, it returns memory.
func newScratch() (scratch, error) {
	file, err := os.CreateTemp("", "quorate-import-")
	if err != nil {
		return &memory{limit: memoryBytesMax, why: err}, nil
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

const (
	// memoryBytesMax bounds a scratch in memory. In a container, the command shares its memory with a node.
	memoryBytesMax = 256 << 20
	chunkBytes     = 1 << 20
)

// memory is a scratch in chunks, so that growing copies nothing.
type memory struct {
	chunks      [][]byte
	size, limit int
	why         error // there is no file
}

func (m *memory) Write(p []byte) (int, error) {
	if m.size+len(p) > m.limit {
		return 0, fmt.Errorf("more than %d MiB do not fit into memory: %w", m.limit>>20, m.why)
	}
	for rest := p; len(rest) > 0; {
		if m.size%chunkBytes == 0 {
			m.chunks = append(m.chunks, make([]byte, chunkBytes))
		}
		n := copy(m.chunks[len(m.chunks)-1][m.size%chunkBytes:], rest)
		m.size, rest = m.size+n, rest[n:]
	}
	return len(p), nil
}

func (m *memory) ReadAt(p []byte, offset int64) (n int, err error) {
	for at := int(offset); n < len(p); at = int(offset) + n {
		if at >= m.size {
			return n, io.EOF
		}
		n += copy(p[n:min(len(p), n+m.size-at)], m.chunks[at/chunkBytes][at%chunkBytes:])
	}
	return n, nil
}

func (m *memory) Close() error { return nil }
