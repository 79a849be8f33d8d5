package e2e

import (
	_ "embed"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/admin/api"
)

var screenshots = flag.String("screenshots", "", "a directory for pictures of the web page as its tests see it")

//go:embed testdata/looks.js
var looksScript string

// awaitText waits until an element is visible, and its text matches a regular expression.
func (p *tab) awaitText(selector, pattern string) {
	p.t.Helper()
	p.await(fmt.Sprintf(`(e => e.checkVisibility() && new RegExp(%q).test(e.innerText))(document.querySelector(%q))`, pattern, selector))
}

// awaitColour waits until the picture has pixels in a colour of the style sheet, or has none.
func (p *tab) awaitColour(name string, want bool) {
	p.t.Helper()
	p.await(fmt.Sprintf(`(c => {
		const colour = parseInt(getComputedStyle(c).getPropertyValue("--%s").slice(1) + "ff", 16);
		const pixels = new DataView(c.getContext("2d").getImageData(0, 0, c.width, c.height).data.buffer);
		for (let i = 0; i < pixels.byteLength; i += 4) if (pixels.getUint32(i) == colour) return true;
		return false;
	})(document.querySelector("canvas")) == %t`, name, want))
}

func (p *tab) emulate(width int, scheme string) *tab {
	p.t.Helper()
	p.call("Emulation.setDeviceMetricsOverride", cdp{"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false}, nil)
	p.call("Emulation.setEmulatedMedia", cdp{"features": []cdp{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
	return p
}

// checkLooks checks for overlaps and weak contrast, in a narrow and a wide window, and in both colour schemes.
func (p *tab) checkLooks(name string) {
	p.t.Helper()
	for _, look := range []struct {
		width  int
		scheme string
	}{{400, "dark"}, {400, "light"}, {1280, "light"}, {1280, "dark"}} {
		name := fmt.Sprintf("%s-%d-%s", name, look.width, look.scheme)
		p.emulate(look.width, look.scheme).await(fmt.Sprintf(`document.documentElement.className == %q`, look.scheme))
		var faults []string
		if p.eval(looksScript, &faults); len(faults) > 0 {
			p.t.Errorf("screen %s has layout or contrast faults:\n%s", name, strings.Join(faults, "\n"))
		}
		if *screenshots != "" {
			if err := os.WriteFile(filepath.Join(*screenshots, name+".png"), p.screenshot(), 0o644); err != nil {
				p.t.Fatal(err)
			}
		}
	}
}

// capture returns the top of the page as PNG.
func (p *tab) capture(width, height int) []byte {
	p.t.Helper()
	var shot struct{ Data []byte }
	p.call("Page.captureScreenshot", cdp{"captureBeyondViewport": true, "clip": cdp{"x": 0, "y": 0, "width": width, "height": height, "scale": 1}}, &shot)
	return shot.Data
}

// checkAccessibleStates checks that the accessibility tree has a row for each node, with its name and then its state.
func (p *tab) checkAccessibleStates(want map[string]string) {
	p.t.Helper()
	var tree struct {
		Nodes []struct {
			NodeID     string
			Role, Name struct{ Value string }
			ChildIDs   []string
		}
	}
	p.call("Accessibility.getFullAXTree", nil, &tree)
	names := map[string]string{}
	states := map[string]string{}
	for _, n := range tree.Nodes {
		names[n.NodeID] = n.Name.Value
		if n.Role.Value == "button" && n.Name.Value == "" {
			p.t.Error("a button has no accessible name")
		}
	}
	for _, n := range tree.Nodes {
		if n.Role.Value == "row" && len(n.ChildIDs) > 1 {
			states[names[n.ChildIDs[0]]] = names[n.ChildIDs[1]]
		}
	}
	for node, state := range want {
		if !strings.HasPrefix(states[node], state) {
			p.t.Fatalf("state of %s in the accessibility tree = %q, want %s", node, states[node], state)
		}
	}
}

// newPage opens a wide tab. The test fails if the page throws an exception or violates its Content Security Policy.
func (c *chromium) newPage(t testing.TB) *tab {
	p := c.newTab(t).emulate(1280, "dark")
	if *screenshots != "" { // a screenshot loses the width of a scrollbar
		p.call("Emulation.setScrollbarsHidden", cdp{"hidden": true}, nil)
	}
	t.Cleanup(func() {
		thrown := p.events("Runtime.exceptionThrown")
		logged := fmt.Sprintf("%s", p.events("Log.entryAdded"))
		if len(thrown) > 0 || strings.Contains(logged, `"source":"security"`) {
			t.Errorf("the page threw %s and logged %s, want no exceptions and no security errors", thrown, logged)
		}
	})
	return p
}

// Conditions for tab.await, which identify the screen that the page shows.
const (
	showsView  = `!document.getElementById("main").hidden && document.getElementById("login").hidden`
	showsLogin = `document.getElementById("main").hidden && !document.getElementById("login").hidden`
)

func (b *balancer) loginLink(t testing.TB, args ...string) (l api.Link) {
	t.Helper()
	if err := json.Unmarshal([]byte(b.must(t, append([]string{"web", "-o", "json"}, args...)...)), &l); err != nil {
		t.Fatal(err)
	}
	return l
}

func (p *tab) find(text string) {
	p.t.Helper()
	p.press("/")
	p.paste(text)
	p.press("Enter")
}
