package e2e

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestNewAndMissingKeysAreShownWithoutAlarm(t *testing.T) {
	t.Parallel()
	b := sendUniqueKeys(t)
	waittest.Until(t, func() string {
		got := b.must(t, "status") + b.must(t, "top", "fn")
		for _, want := range []string{"All healthy", "hardly ever repeat", "Most requests have a new key or none", "(new keys ", ", no key ", "  new keys "} {
			if !strings.Contains(got, want) {
				return fmt.Sprintf("status and top lack %q:\n%s", want, got)
			}
		}
		return ""
	})
	if _, _, metrics := b.ask(t, "/metrics"); strings.Contains(metrics, "roost_problems{") {
		t.Errorf("the metrics list a problem, want none:\n%s", metrics)
	}
	startChromium(t).newPage(t).open(b.loginLink(t).URL).await(`/had a new key and .* had no key/.test(document.body.innerText)`)
}
