package proxy

import (
	"testing"

	"roost/internal/core"
)

func TestOnlyABrowserWithAWindowGetsTheStartingPage(t *testing.T) {
	const chrome = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) "
	for userAgent, want := range map[string]bool{
		chrome + "Chrome/140.0.0.0 Safari/537.36":                                true,
		"Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0": true,
		chrome + "HeadlessChrome/140.0.0.0 Safari/537.36":                        false,
		"python-requests/2.32.3":                                                 false,
	} {
		for _, field := range []string{"Sec-Fetch-Mode: navigate", "Upgrade-Insecure-Requests: 1"} {
			s := newSite(t, core.MissingBalance)
			s.begin("", field, "User-Agent: "+userAgent)
			if got := s.x.isNavigation(); got != want {
				t.Errorf("isNavigation with %q from %q = %t, want %t", field, userAgent, got, want)
			}
		}
	}
}
