package accesslog

import (
	"bytes"
	"encoding/json"
	"flag"
	"math"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

var update = flag.Bool("update", false, "rewrite golden files")

// start is 2026-11-20T12:00:00.123Z.
var start = time.Date(2026, 11, 20, 12, 0, 0, 123_456_789, time.UTC).UnixNano()

// full returns the record of an ordinary exchange, with most fields set.
func full() *core.Record {
	return &core.Record{
		Start: mono.Time(start), Route: &core.Route{Name: "functions"}, Pool: "fn", Key: []byte("app/thumbnail"), Node: "10.0.0.7:8080",
		Why: core.WhyHome, Tries: 1, Proto: "HTTP/1.1", Method: "POST", Host: "fn.example.com", Target: "/r/app/thumbnail?size=64",
		Client: netip.MustParseAddr("203.0.113.9"), Status: 200, BytesIn: 512, BytesOut: 18_231, Nanos: 12_345_678,
		NodeNanos: 11_000_400,
	}
}

// records returns the records of the golden file, in order.
func records() []*core.Record {
	retried := full()
	retried.Why = core.WhyRetry
	retried.Tries = 3
	retried.Queued = 1_500_000
	retried.Spilled = true
	retried.Left = core.LeftNode{Node: "10.0.0.6:8080", Status: 503}
	retried.Wait = 730_000_000
	refused := &core.Record{Start: mono.Time(start), Proto: "HTTP/1.1", Status: 400, Reason: "head_invalid",
		Cause: `the request line holds "\" `, Client: netip.MustParseAddr("::ffff:192.0.2.1"), Nanos: 42_000}
	failed := full()
	failed.Status = 502
	failed.Reason = "node_unreachable"
	failed.Cause = "10.0.0.7:8080: connection refused"
	failed.Fault = core.FaultRefused
	failed.NodeNanos = 0
	failed.LastResort = true
	failed.Why = core.WhyLastResort
	failed.Left = core.LeftNode{Node: "10.0.0.6:8080", Fault: core.FaultReset}
	upgraded := full()
	upgraded.Status = 101
	upgraded.Upgraded = true
	upgraded.Aborted = true
	upgraded.Fault = core.FaultClientGone
	hostile := full()
	hostile.Key = []byte("a\"b\\c\xff\x00\x1b[2J\u009b")
	hostile.Host = `x","status":200,"y":"`
	hostile.Target = "/\r\n{\"ts\":0}/\u2028é"
	hostile.Client = netip.MustParseAddr(`fe80::1%","status":"200`)
	keyless := full()
	keyless.Key = nil
	keyless.Why = core.WhyBalance
	empty := full()
	empty.Key = []byte{}
	long := full()
	long.Key = bytes.Repeat([]byte("0123456789"), 100)
	moved := full()
	moved.ClientPort = 50123
	moved.Nanos = int64(90 * time.Minute)
	moved.ClosedBy = core.ClosedByRoost
	moved.Moved = true
	moved.MovedTo = "b2"
	moved.MoveCause = core.MovedByDrain
	return []*core.Record{full(), retried, refused, failed, upgraded, hostile, keyless, empty, long, {}, moved}
}

func TestLinesMatchGoldenFile(t *testing.T) {
	var got []byte
	for _, r := range records() {
		got = appendLine(got, r, "web", Mask{})
	}
	got = appendDropped(got, time.Unix(0, start), 17)
	const golden = "testdata/lines.golden"
	if *update {
		if err := os.WriteFile(golden, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("lines differ from %s; see the diff after -update:\n%s", golden, got)
	}
	for line := range bytes.Lines(got) {
		if err := json.Unmarshal(line, new(map[string]any)); err != nil {
			t.Errorf("line %s is not valid JSON: %v", line, err)
		}
	}
}

func TestNoClientCanForgeAField(t *testing.T) {
	hostile := records()[5]
	var got struct {
		Key, Host, Target, Client string
		Status                    int
	}
	if err := json.Unmarshal(appendLine(nil, hostile, "web", Mask{}), &got); err != nil {
		t.Fatal(err)
	}
	if got.Status != 200 || got.Host != hostile.Host || got.Target != hostile.Target || got.Client != "fe80::1" ||
		got.Key != "a\"b\\c\ufffd\x00\x1b[2J\u009b" {
		t.Errorf("the line decodes to %+v, want status 200, client fe80::1, host %q, target %q and the key with U+FFFD for its invalid byte", got, hostile.Host, hostile.Target)
	}
}

func TestMoveRecordNamesTheNewNode(t *testing.T) {
	if line := string(appendLine(nil, &core.Record{Moved: true, MovedTo: "b2"}, "", Mask{})); !strings.HasSuffix(line, `,"moved":true,"moved_to":"b2"}`+"\n") {
		t.Errorf(`line = %s, want it to end with "moved":true,"moved_to":"b2"`, line)
	}
}

func TestLongestLineFitsMaxLine(t *testing.T) {
	bad := strings.Repeat("\x00", 1<<16)
	r := &core.Record{
		Start: math.MaxInt64, Route: &core.Route{Name: bad}, Pool: core.PoolID(bad), Key: []byte(bad), Node: core.NodeID(bad),
		Why: core.WhySuccessor, Tries: math.MaxUint8, Proto: bad, Method: bad, Host: bad, Target: bad, Status: math.MaxUint16,
		RequestID: core.RequestID{Given: bad}, UserAgent: bad, Referer: bad, User: bad,
		Reason: bad, Cause: bad, Fault: core.FaultClientFrames, Client: netip.MustParseAddr(strings.Repeat("ffff:", 7) + "ffff"),
		BytesIn: math.MinInt64, BytesOut: math.MinInt64, Nanos: math.MaxInt64, NodeNanos: math.MaxInt64, Queued: math.MaxInt64, Wait: math.MaxInt64,
		Spilled: true, LastResort: true, Upgraded: true, Aborted: true, Moved: true, MovedTo: core.NodeID(bad), Via: core.MemberID(bad),
		Left:    core.LeftNode{Node: core.NodeID(bad), Fault: core.FaultClientFrames},
		TraceID: core.TraceID{1}, ClientPort: math.MaxUint16, MoveCause: core.MovedByKeyChange, ClosedBy: core.ClosedByClient,
	}
	line := appendLine(nil, r, bad, Mask{})
	if !json.Valid(line) {
		t.Fatalf("the longest line is not valid JSON: %s", line)
	}
	// A truncated string can end up to five bytes short of its limit, if the next escape sequence does not fit.
	if slack := 5 * 12; len(line)+slack > maxLine {
		t.Errorf("the longest line has %d bytes, want at most %d (maxLine less %d of slack)", len(line), maxLine-slack, slack)
	}
	t.Logf("%d of %d bytes", len(line), maxLine)
}
