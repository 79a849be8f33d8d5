package accesslog

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"
)

// decoded returns the value of the JSON string in b.
func decoded(t *testing.T, b []byte) string {
	t.Helper()
	var s string
	if err := json.Unmarshal(b, &s); err != nil {
		t.Fatalf("json.Unmarshal(%q): %v", b, err)
	}
	return s
}

// FuzzAppendString checks that the output decodes to the same string as that of encoding/json, or to a prefix if it was truncated.
func FuzzAppendString(f *testing.F) {
	for _, s := range []string{"", "plain", `q"b\`, "a\xffb\xc3", "\x00\x1b[31m\x7f", "\u009b\u2028\u2029", "grün 日本 🐓",
		"\ufffd", "\xed\xa0\x80", strings.Repeat("x", 30), "cut within é"} {
		f.Add(s, 16)
		f.Add(s, 1000)
	}
	f.Fuzz(func(t *testing.T, s string, limit int) {
		limit = int(uint(limit) % 4096)
		got := appendString(nil, s, limit)
		if string(got) != string(appendString(nil, []byte(s), limit)) {
			t.Fatalf("appendString(%q) gives different output for a string and a []byte", s)
		}
		if len(got) > maxEscaped(limit) {
			t.Fatalf("appendString(%q, %d) wrote %d bytes, want at most %d", s, limit, len(got), maxEscaped(limit))
		}
		for _, r := range string(got) {
			if unicode.IsControl(r) {
				t.Fatalf("appendString wrote %q, which contains the unescaped control character %U", got, r)
			}
		}
		if !utf8.Valid(got) {
			t.Fatalf("appendString wrote %q, want valid UTF-8", got)
		}
		ref, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		want := decoded(t, ref)
		have := decoded(t, got)
		if whole := appendString(nil, s, math.MaxInt/2); len(whole) <= limit+len(`""`) {
			if have != want {
				t.Fatalf("appendString(%q) decodes to %q, want %q", s, have, want)
			}
			return
		}
		text, ok := strings.CutSuffix(have, ellipsis)
		if !ok || !strings.HasPrefix(want, text) {
			t.Fatalf("appendString(%q, %d) decodes to %q, want a prefix of %q and an ellipsis", s, limit, have, want)
		}
		if next := len(`\u0000`); len(got) < limit-next {
			t.Fatalf("appendString(%q, %d) wrote only %d bytes, want at least %d", s, limit, len(got), limit-next)
		}
	})
}

// maxEscaped returns the longest output of appendString for a limit, including the quotes and the ellipsis.
func maxEscaped(limit int) int { return limit + len(ellipsis) + len(`""`) }

func TestTimesAreRFC3339WithMilliseconds(t *testing.T) {
	for _, nanos := range []int64{0, 1, 999_999, 1_000_000, 1_795_176_000_999_999_999, 951_782_399_000_000_000, -1,
		math.MaxInt64, math.MinInt64} {
		want := time.Unix(0, nanos).UTC().Format("2006-01-02T15:04:05.000Z07:00")
		if got := string(appendTime(nil, nanos)); got != want {
			t.Errorf("appendTime(%d) = %s, want %s", nanos, got, want)
		}
	}
}
