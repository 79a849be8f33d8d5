package namesync

import (
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/groupnames"
)

// The file begins with fileHeader. Two fields follow for each pool: its name, and its records. Each field
// begins with its length in four bytes, big-endian.

const (
	fileName   = "groups.keys"
	fileHeader = "roost keys of groups 1\n"

	// A changed file is written every saveEvery, or less often if that would exceed saveBytesPerSecond.
	saveEvery          = 5 * time.Second
	saveBytesPerSecond = 256 << 10
)

var errDamaged = errors.New("the file is damaged, or has an unknown format")

func saveInterval(logs []poolLog) time.Duration {
	size := 0
	for _, l := range logs {
		size += len(l.records)
	}
	return max(saveEvery, time.Duration(size/saveBytesPerSecond)*time.Second)
}

// readFile adds the saved names. It runs once traffic is accepted, so it does not delay the start, and
// in an upgrade it finds the names that the old process has saved last.
func (n *Names) readFile() {
	n.file.Load(func(contents []byte) error {
		rest, ok := strings.CutPrefix(string(contents), fileHeader)
		for ok && rest != "" {
			var pool, records string
			pool, rest, _ = cutField(rest)
			records, rest, ok = cutField(rest)
			n.merge(core.PoolID(pool), groupnames.Records(records))
		}
		if !ok {
			return errDamaged
		}
		return nil
	})
}

func cutField(s string) (field, rest string, ok bool) {
	if len(s) < 4 {
		return "", "", false
	}
	end := 4 + uint64(binary.BigEndian.Uint32([]byte(s[:4])))
	if end > uint64(len(s)) {
		return "", "", false
	}
	return s[4:end], s[end:], true
}

func field(s string) io.Reader {
	length := binary.BigEndian.AppendUint32(nil, uint32(len(s)))
	return io.MultiReader(strings.NewReader(string(length)), strings.NewReader(s))
}

// Save writes the names if they have changed, unless another process has taken over the file.
func (n *Names) Save() {
	if n.o.State == "" {
		return
	}
	n.Refresh()
	n.saving.Lock()
	defer n.saving.Unlock()
	logs, version := n.logs()
	if version == n.saved || n.isReplaced() {
		return
	}
	err := n.file.WriteWith(func(w io.Writer) error {
		parts := []io.Reader{strings.NewReader(fileHeader)}
		for _, l := range logs {
			parts = append(parts, field(string(l.pool)), field(string(l.records)))
		}
		_, err := io.Copy(w, io.MultiReader(parts...))
		return err
	})
	n.file.Report(err)
	if err == nil {
		n.saved = version
	}
}

func (n *Names) isReplaced() bool {
	select {
	case <-n.o.Replaced:
		return true
	default:
		return false
	}
}
