package proxy

import (
	"math"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

// Nodes may report their load in a response, either in ORCA's endpoint-load-metrics (Open Request
// Cost Aggregation) or in fn's XXX-FXLB-WAIT, which is the time that a call waited for a free
// container. Neither field is forwarded to the client.
//
// Both are converted to a pressure, which is zero up to the start of the ranges below and reaches
// maxPressure at their end. maxPressure is less than 1, because only a node's request limit may
// exclude it entirely.
const (
	utilFrom, utilTo = 0.8, 1.0
	waitFrom, waitTo = 500 * time.Millisecond, 2 * time.Second
	maxPressure      = 0.9
)

// loadFields is the set of fields that carry load reports.
const loadFields h1.FieldSet = 1<<h1.EndpointLoadMetrics | 1<<h1.LoadMetricsBin | 1<<h1.LoadMetricsJSON | 1<<h1.FXLBWait

// report is the load that a node reported in one response.
type report struct {
	load core.Load
	wait time.Duration
}

// add merges one field into the report. Invalid values are ignored, and the higher of two loads
// wins.
func (r *report) add(id h1.FieldID, value string) {
	var load core.Load
	switch id {
	case h1.FXLBWait:
		d, ok := parseWait(value)
		if !ok {
			return
		}
		r.wait = max(r.wait, d)
		load = pressure(float64(d-waitFrom) / float64(waitTo-waitFrom))
	default:
		load = parseORCA(id, value)
	}
	r.load = core.Load{Has: r.load.Has || load.Has, Pressure: max(r.load.Pressure, load.Pressure)}
}

// parseWait parses a duration in Go's format, such as "1.5s" or "730ms".
func parseWait(value string) (d time.Duration, ok bool) {
	if len(value) > 32 {
		return 0, false // longer than any duration that Go formats
	}
	d, err := time.ParseDuration(value)
	return d, err == nil && d >= 0
}

// parseORCA parses a load report (xds.data.orca.v3.OrcaLoadReport) in any of its forms: "TEXT
// cpu_utilization=0.3, mem_utilization=0.8", the same without "TEXT" or with colons, "JSON {...}",
// or the protobuf message in base64, either after "BIN " or in a field of its own. Application
// utilization, if reported, replaces CPU utilization.
func parseORCA(id h1.FieldID, value string) core.Load {
	var u utilization
	text, isText := strings.CutPrefix(value, "TEXT ")
	json, isJSON := strings.CutPrefix(value, "JSON ")
	bin, isBin := strings.CutPrefix(value, "BIN ")
	switch {
	case isBin || id == h1.LoadMetricsBin:
		first, _ := cutList(bin)
		if !u.readMessage(base64Reader{text: strings.TrimRight(first, "=")}) {
			return core.Load{}
		}
	case isJSON || id == h1.LoadMetricsJSON:
		u.readJSON(trim(json))
	case isText:
		u.readText(text)
	default:
		u.readText(value)
	}
	if !u.found {
		return core.Load{}
	}
	if u.app > 0 {
		u.cpu = u.app
	}
	return pressure((max(u.cpu, u.mem) - utilFrom) / (utilTo - utilFrom))
}

// utilization holds the values that Roost uses from an ORCA report.
type utilization struct {
	cpu, mem, app float64
	found         bool
}

// set stores one value, identified by its protobuf or JSON field name.
func (u *utilization) set(name string, f float64) {
	if !(f >= 0) { // true for NaN
		return
	}
	switch name {
	case "cpu_utilization", "cpuUtilization":
		u.cpu = f
	case "mem_utilization", "memUtilization":
		u.mem = f
	case "application_utilization", "applicationUtilization":
		u.app = f
	default:
		return
	}
	u.found = true
}

func (u *utilization) parse(name, number string) {
	if f, err := strconv.ParseFloat(number, 64); err == nil {
		u.set(name, f)
	}
}

func (u *utilization) readText(list string) {
	for list != "" {
		var pair string
		pair, list = cutList(list)
		if at := strings.IndexAny(pair, "=:"); at >= 0 {
			u.parse(trim(pair[:at]), trim(pair[at+1:]))
		}
	}
}

// readJSON reads the numbers in the outermost object. It skips nested objects, which hold the
// application's own metrics and may reuse the same names.
func (u *utilization) readJSON(s string) {
	s = strings.TrimPrefix(s, "{")
	name := ""
	for depth := 0; s != "" && depth >= 0; {
		switch c := s[0]; c {
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case ',':
			name = ""
		case ' ', '\t', ':':
		default:
			var word string
			word, s = cutWord(s)
			switch {
			case depth > 0:
			case name == "":
				name = word
			default:
				u.parse(name, word)
			}
			continue
		}
		s = s[1:]
	}
}

// cutWord splits off a leading JSON string, without its quotes, or a number.
func cutWord(s string) (word, rest string) {
	if s[0] != '"' {
		end := strings.IndexAny(s, ",:]} \t")
		if end < 0 {
			end = len(s)
		}
		return s[:end], s[end:]
	}
	for i := 1; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '"':
			return s[1:i], s[i+1:]
		}
	}
	return "", ""
}

// readMessage reads a report in the protobuf wire format, and reports whether the message is
// complete.
func (u *utilization) readMessage(r base64Reader) bool {
	names := [...]string{1: "cpu_utilization", 2: "mem_utilization", 9: "application_utilization"}
	for r.more() {
		key := r.varint()
		skip := uint64(0)
		switch key & 7 {
		case 0:
			r.varint()
		case 1:
			bits := uint64(0)
			for i := range 8 {
				bits |= uint64(r.next()) << (8 * i)
			}
			if field := key >> 3; field < uint64(len(names)) {
				u.set(names[field], math.Float64frombits(bits))
			}
		case 2:
			skip = r.varint()
		case 5:
			skip = 4
		default:
			return false
		}
		for ; skip > 0 && !r.bad; skip-- {
			r.next()
		}
	}
	return !r.bad
}

// base64Reader decodes unpadded base64 without allocating.
type base64Reader struct {
	text string
	acc  uint32
	have uint8 // number of unread bits in acc
	bad  bool  // the text is truncated or is not base64
}

// more reports whether another byte is available.
func (r *base64Reader) more() bool {
	return !r.bad && len(r.text)*6+int(r.have) >= 8
}

func (r *base64Reader) next() byte {
	for r.have < 8 {
		if r.text == "" {
			r.bad = true
			return 0
		}
		v := strings.IndexByte("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/", r.text[0])
		if v < 0 {
			r.bad = true
			return 0
		}
		r.text = r.text[1:]
		r.acc = r.acc<<6 | uint32(v)
		r.have = r.have + 6
	}
	r.have -= 8
	return byte(r.acc >> r.have)
}

func (r *base64Reader) varint() (v uint64) {
	for shift := 0; shift < 64; shift += 7 {
		c := r.next()
		v |= uint64(c&0x7f) << shift
		if c < 0x80 {
			return v
		}
	}
	r.bad = true
	return 0
}

// pressure converts a relative position in a range to a load. part is clamped to [0, 1].
func pressure(part float64) core.Load {
	return core.Load{Has: true, Pressure: uint16(min(max(part, 0), 1) * maxPressure * 65535)}
}
