package admin

import (
	"strings"
	"testing"
)

func TestPageIsOneSmallFileWithMatchingCSP(t *testing.T) {
	w := call(New(Options{}), "GET", "/ui", "")
	html := w.Body.String()
	policy := w.Header().Get("Content-Security-Policy")
	if w.Code != 200 || len(html) > 85_000 {
		t.Errorf("GET /ui: status %d with %d bytes, want 200 and at most 85000", w.Code, len(html))
	}
	inside := func(open, end string) string {
		_, rest, _ := strings.Cut(html, open)
		text, _, _ := strings.Cut(rest, end)
		return text
	}
	for _, want := range []string{
		"default-src 'none';", "connect-src 'self';", "frame-ancestors 'none';", "require-trusted-types-for 'script';",
		"script-src " + hashSource(inside(`<script type="module">`, "</script")) + ";",
		"style-src " + hashSource(inside("<style>", "</style")) + ";",
	} {
		if !strings.Contains(policy, want) {
			t.Errorf("the Content-Security-Policy lacks %s\n%s", want, policy)
		}
	}
}
