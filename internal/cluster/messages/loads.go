package messages

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/plan/loads"
)

// LoadsTopic is the topic of load reports. They are sent every second, so they use a binary format
// with one byte per node. A change of the format needs a new topic.
const LoadsTopic = "loads"

// maxLoad is an upper bound on the requests that a balancer can have in flight at one node.
const maxLoad = 1e8

var errShortLoads = errors.New("decode load report: truncated")

// partHeader begins each part. The loads follow, one byte each, and then the tags, four bytes each.
type partHeader struct {
	Roster  uint64
	First   core.NodeRef
	Nodes   uint16
	Tags    uint8
	Largest float32 // a byte b encodes Largest * (b/255)², for finer resolution at small loads
}

// EncodeLoads encodes the parts of a report in big-endian byte order.
func EncodeLoads(r loads.Report) []byte {
	var b []byte
	for _, part := range r.Parts {
		h := partHeader{Roster: part.Roster, First: part.First, Nodes: uint16(len(part.Loads)), Tags: uint8(len(part.Overlaps))}
		for _, load := range part.Loads {
			h.Largest = max(h.Largest, load)
		}
		b, _ = binary.Append(b, binary.BigEndian, h) // fails only for types without a fixed size
		for _, load := range part.Loads {
			code := 0.0
			if load > 0 {
				code = math.Round(255 * math.Sqrt(float64(load/h.Largest)))
			}
			b = append(b, byte(code))
		}
		for _, tag := range part.Overlaps {
			b = binary.BigEndian.AppendUint32(b, uint32(tag))
		}
	}
	return b
}

// DecodeLoads decodes the output of EncodeLoads. A load's rounding error is at most 0.4% of the
// largest load in its part.
func DecodeLoads(b []byte) (loads.Report, error) {
	var r loads.Report
	for len(b) > 0 {
		var h partHeader
		n, err := binary.Decode(b, binary.BigEndian, &h)
		if err != nil || len(b) < n+int(h.Nodes)+4*int(h.Tags) {
			return loads.Report{}, errShortLoads
		}
		if !(h.Largest >= 0 && h.Largest <= maxLoad) {
			return loads.Report{}, fmt.Errorf("decode load report: a load of %g is out of range", h.Largest)
		}
		part := loads.Part{Roster: h.Roster, First: h.First, Loads: make([]float32, h.Nodes)}
		for i, code := range b[n:][:h.Nodes] {
			root := float32(code) / 255
			part.Loads[i] = h.Largest * root * root
		}
		b = b[n+int(h.Nodes):]
		for range h.Tags {
			part.Overlaps = append(part.Overlaps, keyload.Tag(binary.BigEndian.Uint32(b)))
			b = b[4:]
		}
		r.Parts = append(r.Parts, part)
	}
	return r, nil
}
