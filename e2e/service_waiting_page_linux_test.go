package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestBrowserSeesAPageWhileAServiceStarts(t *testing.T) {
	t.Parallel()
	browser := startChromium(t)
	for name, test := range map[string]func(*testing.T, *tab){
		"slow start":            testSlowStartInBrowser,
		"exit before listening": failingStart{program: `released(() => crash() || listen())`, path: "/once#section"}.test,
		"exit before ready": failingStart{program: `listen(); released(crash)`, path: "/once", service: map[string]any{"ready": map[string]any{"http": "/up"}},
			pool: map[string]any{"fallback": "refuse"}, errorPage: "<!doctype html><html><body><h1>Sorry: {code}</h1></body></html>", heading: "Sorry: service_unavailable"}.test,
		"exit at the request": failingStart{program: `server.prependListener("request", crash); released(listen)`, path: "/once"}.test,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			page := browser.newTab(t)
			page.call("Emulation.setUserAgentOverride", cdp{"userAgent": "Mozilla/5.0 Chrome/140.0.0.0"}, nil) // a headless browser waits
			test(t, page)
		})
	}
}

func testSlowStartInBrowser(t *testing.T, page *tab) {
	d := newDeployedService(t, true, nil)
	d.replaceProgram(t, `const fs = require("fs"); let visits = 0
const server = require("http").createServer((q, a) => a.end(q.url == "/once" ? "visit " + ++visits : "other"))
const released = f => fs.existsSync(__dirname + "/hold") ? setTimeout(released, 10, f) : f()
released(() => server.listen(3000))`)
	d.hold(t)
	d.serve(t, "v1", 0)
	crawled := make(chan string, 1)
	go func() {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+d.address+"/", nil)
		req.Header.Set("Accept", "text/html")
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err == nil {
			resp.Body.Close()
			crawled <- resp.Status
		}
	}()
	page.open("http://" + d.address + "/once#section")
	page.await(`document.querySelector("h1").innerText == "This service is starting"`)
	page.eval(`window.isFirstPage = true`, nil)
	page.await(`!window.isFirstPage && document.querySelector("h1")`) // it has reloaded itself
	os.Remove(d.dir + "/hold")
	page.await(`document.body.innerText == "visit 1"`) // the program has got none of the earlier requests
	if got := waittest.Receive(t, "the other client's response", crawled, func(string) bool { return true }); got != "200 OK" {
		t.Errorf("a client that is no browser got %s, want 200 OK", got)
	}
}

// failingStart is a service whose program exits during its start, while a browser shows the waiting page.
type failingStart struct {
	program, path      string
	service, pool      map[string]any
	errorPage, heading string // the listener's page, if any, and its heading
}

func (f failingStart) test(t *testing.T, page *tab) {
	d := newDeployedService(t, true, f.service)
	maps.Copy(d.pool, f.pool)
	if f.errorPage != "" {
		d.listener = map[string]any{"error_page": files(d.dir).write(t, "sorry.html", []byte(f.errorPage))}
	}
	d.replaceProgram(t, `const has = name => require("fs").existsSync(__dirname + "/" + name); let visits = 0
const server = require("http").createServer((q, a) => {
	a.statusCode = has("hold") || has("broken") ? 503 : 200
	a.end(q.url == "/once" ? "visit " + ++visits : "other")
})
const listen = () => server.listen(3000)
const released = f => has("hold") ? setTimeout(released, 10, f) : f()
const crash = () => has("broken") && (console.error("Error: hunter2"), process.exit(1))
`+f.program)
	release := d.hold(t)
	broken := files(d.dir).write(t, "broken", nil)
	d.serve(t, "v1", 0)
	page.open("http://" + d.address + f.path)
	page.await(`document.querySelector("h1").innerText == "This service is starting"`)
	release()
	failed := fmt.Sprintf(`document.querySelector("h1").innerText == %q && !document.documentElement.outerHTML.includes("hunter2")`,
		cmp.Or(f.heading, "This service failed to start"))
	page.await(failed + ` && (window.isFirstPage = true)`)
	page.await(failed + ` && !window.isFirstPage`) // the reload has got the page again
	os.Remove(broken)
	d.roost(t, "services", "wake", "app") // ends the backoff
	page.await(`document.body.innerText == "visit 1"`)
}
