package e2e

import (
	"net/http"
	"os"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestBrowserSeesAPageWhileAServiceStarts(t *testing.T) {
	t.Parallel()
	page := startChromium(t).newTab(t)
	page.call("Emulation.setUserAgentOverride", cdp{"userAgent": "Mozilla/5.0 Chrome/140.0.0.0"}, nil) // a headless browser waits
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
