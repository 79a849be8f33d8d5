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
		s := newSite(t, core.MissingBalance)
		s.begin("", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document", "User-Agent: "+userAgent)
		if got := s.x.isNavigation(); got != want {
			t.Errorf("isNavigation from %q = %t, want %t", userAgent, got, want)
		}
	}
}

func TestStartingPageCannotMakeARequestLookLikeTheSitesOwn(t *testing.T) {
	for site, want := range map[string]bool{"none": true, "same-origin": true, "same-site": false, "cross-site": false, "": false} {
		s := newSite(t, core.MissingBalance)
		s.begin("", "Sec-Fetch-Site: "+site)
		if got := s.x.mayRepeat(); got != want {
			t.Errorf("a request with Sec-Fetch-Site %q may be repeated: %t, want %t", site, got, want)
		}
	}
}

func TestDownloadsAndLinksGetNoStartingPage(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	s.begin("", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: empty", "User-Agent: Mozilla/5.0")
	if s.x.isNavigation() {
		t.Error("a download counts as a navigation")
	}
	s.begin("", "Sec-Fetch-Site: same-origin", "Referer: https://h/cart")
	if s.x.mayRepeat() {
		t.Error("a request with a Referer may be repeated, although a reload would lose that")
	}
}
