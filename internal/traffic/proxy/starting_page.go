package proxy

import (
	"errors"
	"strings"
	"time"

	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
)

// A browser shows nothing while it waits for a service to start. So a navigation that has waited for startingWait gets a page
// which says so, and reloads itself. Until the program is ready, the request is not sent, because the program would
// otherwise get each reload, and a link may work only once.

const startingWait = 2 * time.Second

// ErrStillStarting ends the attempt of a navigation that gets the page.
var ErrStillStarting = errors.New("the service's program is not ready yet")

// pageHead and pageBody surround the title of a page for waiting browsers.
const (
	pageHead = `<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
`
	pageBody = `<body style="font-family: system-ui, sans-serif; text-align: center; margin: 20vh 1em">
`
)

// startingPage is sent with a Refresh field. For a URL with a fragment, that only scrolls, so a script reloads the page.
const startingPage = pageHead + `<meta name="referrer" content="no-referrer">
<title>Starting…</title>
` + pageBody + `<h1>This service is starting</h1>
<p>The page will load by itself as soon as the service is ready.</p>
<script>if (location.href.includes("#")) location.reload()</script>
`

// AwaitsStart reports whether the request is a navigation whose node is a local service that is not ready.
func (x *Exchange) AwaitsStart() bool {
	local := x.Attempt.Live.Local.Load()
	return local != nil && local.Unready.Load() && x.isNavigation() && x.mayRepeat()
}

// Withhold records that the engine sends nothing of such a request until the program is ready.
func (x *Exchange) Withhold() {
	x.Withheld = true
	x.flags.awaitedStart = true
}

// HasWaitedForStart reports whether such a request should get the page now.
func (x *Exchange) HasWaitedForStart(now mono.Time) bool {
	return now.Sub(x.Record.Start) >= startingWait
}

// isNavigation reports whether a person's browser is loading a page. Accept does not show that, because many programs list text/html.
// Browsers send Sec-Fetch-Mode only over HTTPS and to localhost.
func (x *Exchange) isNavigation() bool {
	isPlainGet := x.method == h1.GET && x.BodyDone() && !x.upgrade
	if !isPlainGet || x.InSubrequest() || x.sendToAll || !isWatchedBrowser(fieldValue(x.head, x.text, "user-agent")) {
		return false
	}
	return fieldValue(x.head, x.text, "sec-fetch-mode") == "navigate" && fieldValue(x.head, x.text, "sec-fetch-dest") == "document" // a download shows no page
}

// mayRepeat reports whether a reload equals the request. It would turn a link on another site into a request from the
// service's own, with its strict cookies. It would also lose the Referer, and spend a rate limit or a ticket of an
// authentication service.
func (x *Exchange) mayRepeat() bool {
	site := fieldValue(x.head, x.text, "sec-fetch-site")
	rt := x.Record.Route
	isUnlinked := (site == "none" || site == "same-origin") && fieldValue(x.head, x.text, "referer") == ""
	return isUnlinked && rt.Auth == nil && rt.Rates == nil
}

// isWatchedBrowser reports whether a User-Agent is that of a browser with a window. A headless one would take
// the page for the result, and save it as a screenshot or a PDF.
func isWatchedBrowser(userAgent string) bool {
	return strings.HasPrefix(userAgent, "Mozilla/") && !strings.Contains(userAgent, "Headless")
}

func startingReply() LocalReply {
	return LocalReply{503, "service_starting", "the service is starting"}
}
