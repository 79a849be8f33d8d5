package redirect

import (
	"strings"
	"testing"
)

// In each body, "|" marks the offsets that are between two messages, apart from the start.
func TestStreamFindsBoundariesInAnyPieces(t *testing.T) {
	for _, c := range []struct {
		kind     StreamKind
		marked   string
		messages uint8
	}{
		{Events, "data: a\n\n|id: 2\ndata: b\n\n|data", 0},
		{Events, "data: a\r\ndata: b\r\n\r|\n|data: c\r\r|", 0},
		{Events, ": ping\n|\n|data: a\n: ping\n\n|", 0},
		{EncodedEvents, "\x1f|\x8b|", 0},
		{GRPC, "\x00\x00\x00\x00\x02ab|\x01\x00\x00\x00\x00|\x00\x00\x00\x01\x00" + strings.Repeat("x", 256) + "|\x00\xff\xff\xff\xffab", 4},
		{GRPC, strings.Repeat("\x00\x00\x00\x00\x00|", 300), 255},
	} {
		body := ""
		between := map[int]bool{0: true}
		for part := range strings.SplitSeq(c.marked, "|") {
			between[len(body)] = true
			body += part
		}
		for _, size := range []int{1, 2, 3, 7, len(body)} {
			s := Stream{Kind: c.kind}
			for from := 0; from < len(body); from += size {
				to := min(from+size, len(body))
				want := to - from
				for want >= 0 && !between[from+want] {
					want--
				}
				if got := s.Scan([]byte(body[from:to])); got != want || s.Between() != between[to] {
					t.Fatalf("body %.40q, bytes %d to %d: Scan = %d, Between = %v; want %d, %v", body, from, to, got, s.Between(), want, between[to])
				}
			}
			if s.Messages != c.messages {
				t.Errorf("body %.40q: Messages = %d, want %d", body, s.Messages, c.messages)
			}
		}
	}
}
