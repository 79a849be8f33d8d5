package engine

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestDefaultConnectionLimitFollowsDescriptorsAndMemory(t *testing.T) {
	for _, c := range []struct {
		descriptors  int
		memory, want int64
	}{{1024, 0, 10_000}, {524_288, 0, 262_013}, {524_288, 1 << 30, 65_536}, {524_288, 64 << 20, 10_000}} {
		e := &Engine{opts: Options{Memory: c.memory}}
		e.descriptors.setLimit(c.descriptors, 1)
		if got := e.connectionLimit(&core.ListenerSettings{}); got != c.want {
			t.Errorf("connectionLimit with %d descriptors and %d bytes of memory = %d, want %d", c.descriptors, c.memory, got, c.want)
		}
	}
}

func TestLogOfFailedHandshakesIsBounded(t *testing.T) {
	var log strings.Builder
	l := &loop{engine: &Engine{opts: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}}
	for range 2 {
		for range 100 {
			l.handshakeFailed(&listener{listenerCounts: &listenerCounts{}}, netip.MustParseAddrPort("192.0.2.1:5"), errNotTLS)
		}
		l.now = l.now.Add(10 * time.Second)
	}
	if text := log.String(); strings.Count(text, "client=192.0.2.1 port=5") != 2*maxLoggedHandshakes || strings.Count(text, "skipped=90") != 1 {
		t.Errorf("want %d logged handshakes and one skipped=90; the log is:\n%s", 2*maxLoggedHandshakes, text)
	}
}
