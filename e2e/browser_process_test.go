package e2e

import (
	"os"
	"os/exec"
	"testing"

	"roost/internal/testkit/waittest"
)

// unusedBrowserFeatures start renderer processes that show no page of a test: for the address bar and toolbar of each window, even
// in a headless browser, and a spare one. Chromium ignores names that it does not have.
const unusedBrowserFeatures = "WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,InitialWebUI,WebUIReloadButton," +
	"PreloadTopChromeWebUI,SpareRendererForSitePerProcess"

// browse opens a page in a Chromium that resolves no names and accepts any certificate. The page's console goes to stderr.
func browse(t testing.TB, url string) *child {
	t.Helper()
	return start(t, browserCommand(t, url, "127.0.0.1"))
}

// browserCommand returns the command for a Chromium that reaches only one IP address.
func browserCommand(t testing.TB, url, ip string) *exec.Cmd {
	t.Helper()
	path := program(t, "chromium", "chromium-browser", "google-chrome")
	args := []string{"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE " + ip,
		"--ignore-certificate-errors", "--enable-logging=stderr", "--user-data-dir=" + profile(t), "--remote-debugging-port=0",
		"--disable-features=" + unusedBrowserFeatures}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // Chromium's sandbox refuses to run as root
	}
	return exec.Command(path, append(args, url)...)
}

// profile returns a new directory for a browser. The cleanup retries, because an exiting browser may still write to it.
func profile(t testing.TB) string {
	dir, err := os.MkdirTemp("", "roost-e2e-browser-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		waittest.Until(t, func() string {
			if err := os.RemoveAll(dir); err != nil {
				return err.Error()
			}
			return ""
		})
	})
	return dir
}
