package place

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// These inputs have valid checksums, as if a faulty peer had written them.

func wantError(t *testing.T, input string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got the error %v, want one with %q", input, err, want)
	}
}

func deflated(plain []byte) []byte {
	var out bytes.Buffer
	w, _ := flate.NewWriter(&out, flate.NoCompression) // fails only for an invalid level
	w.Write(plain)
	w.Close()
	return out.Bytes()
}

func TestTruncatedDeltaIsNotMistakenForThatOfAnotherTable(t *testing.T) {
	old := buildNext(t, nil, nodeRange(0, 3))
	head := deltaHead(old, old)
	for n := range head {
		_, err := patch(old, head[:n])
		wantError(t, fmt.Sprint("the first ", n, " bytes"), err, "truncated data")
	}
}

func TestPatchRejectsChangesOutsideTheTable(t *testing.T) {
	old := buildNext(t, nil, nodeRange(0, 3))
	withRows := func(gaps ...uint64) []byte {
		var rows []byte
		for _, gap := range gaps {
			rows = append(binary.AppendUvarint(rows, gap), make([]byte, core.RowLen)...)
		}
		noExceptions := []byte{0, 0}
		return slices.Concat(deltaHead(old, old), noExceptions, deflated(rows))
	}
	fourthNode := writer{slices.Concat(old.Digest[:], old.Digest[:])}
	fourthNode.head(old)
	fourthNode.num(3) // nodes
	fourthNode.num(1) // changed nodes
	fourthNode.num(3) // index
	tiny := *old
	tiny.SlotBits = 1
	for name, c := range map[string]struct {
		body []byte
		want string
	}{
		"row after the last":  {withRows(4095, 0), "beyond the last"},
		"gap that overflows":  {withRows(0, math.MaxUint64), "beyond the last"},
		"trailing byte":       {append(withRows(0), 0), "rows after slot 1"},
		"node after the last": {fourthNode.b, "invalid index 3"},
		"too few slots":       {deltaHead(old, &tiny), "the minimum is"},
	} {
		_, err := patch(old, c.body)
		wantError(t, name, err, c.want)
	}
}

func TestDecodeRejectsRowsThatDoNotEndWithTheTable(t *testing.T) {
	const slots = 1 << core.MinSlotBits
	guesses := make([]byte, slots+1)
	guesses[0] = explicit // takes one bit of refs
	whole := deflated(guesses[:slots])
	decode := func(refs, guesses []byte) error {
		return new(Workspace).decodeRows(rosterOf(1, equalWeights), refs, guesses, false)
	}
	if err := decode([]byte{0}, whole); err != nil {
		t.Fatal(err)
	}
	wantError(t, "an extra row", decode([]byte{0}, deflated(guesses)), "trailing data")
	wantError(t, "an unfinished stream", decode([]byte{0}, whole[:len(whole)-1]), "")
	wantError(t, "an extra byte of nodes", decode([]byte{0, 0}, whole), "trailing data")
	wantError(t, "a node in the padding", decode([]byte{1}, whole), "trailing data")
}

func TestRosterWithMoreNodesThanRefsIsRejected(t *testing.T) {
	var d decoder
	d.checkNames(make([]core.RosterNode, core.MaxNodes+1))
	wantError(t, "an oversized roster", d.err, "the maximum is")
}
