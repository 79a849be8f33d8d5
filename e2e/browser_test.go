package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"roost/internal/testkit/waittest"
)

// browserPatience bounds one call to Chromium, and one wait for a page.
const browserPatience = time.Minute

// chromium is a headless browser, driven by the DevTools protocol.
type chromium struct {
	conn *websocket.Conn
	gone chan struct{} // closed when the read loop has ended

	mu      sync.Mutex // guards all below
	lastID  int
	waiting map[int]chan cdpMessage
	events  map[[2]string][]json.RawMessage // by session and method
}

// cdp is the parameters of a call.
type cdp = map[string]any

// cdpMessage is a response or, if it has no ID, an event.
type cdpMessage struct {
	ID                    int
	SessionID, Method     string
	Params, Result, Error json.RawMessage
}

// startChromium starts a browser that ends with the test.
func startChromium(t testing.TB) *chromium {
	t.Helper()
	var address string
	browse(t, "about:blank").stderr.await(t, 1, "the address of DevTools", func(line string) (found bool) {
		_, address, found = strings.Cut(line, "DevTools listening on ")
		return found
	})
	ctx, cancel := context.WithTimeout(t.Context(), browserPatience)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn.SetReadLimit(256 << 20) // screenshots and accessibility trees
	c := &chromium{conn: conn, gone: make(chan struct{}), waiting: map[int]chan cdpMessage{}, events: map[[2]string][]json.RawMessage{}}
	go c.read()
	t.Cleanup(func() {
		conn.CloseNow()
		<-c.gone
	})
	return c
}

func (c *chromium) read() {
	defer close(c.gone)
	for {
		var m cdpMessage
		if wsjson.Read(context.Background(), c.conn, &m) != nil {
			return
		}
		c.mu.Lock()
		if answer := c.waiting[m.ID]; answer != nil {
			answer <- m
			delete(c.waiting, m.ID)
		} else {
			key := [2]string{m.SessionID, m.Method}
			c.events[key] = append(c.events[key], m.Params)
		}
		c.mu.Unlock()
	}
}

// tab is a browser page or, if it has no session, the browser itself. Its methods fail the test that opened it.
type tab struct {
	t       testing.TB
	browser *chromium
	session string
}

// newTab opens an empty foreground tab that is closed when the test ends. It records the events of Page, Runtime, Network and Log.
func (c *chromium) newTab(t testing.TB) *tab {
	t.Helper()
	p := c.createTab(t, cdp{"url": "about:blank"})
	for _, domain := range []string{"Page", "Runtime", "Network", "Log"} {
		p.call(domain+".enable", nil, nil)
	}
	return p
}

// newPrivateTab opens a tab that shares its cookies and connections with no other. It keeps no events.
func (c *chromium) newPrivateTab(t testing.TB) *tab {
	t.Helper()
	var made struct{ BrowserContextID string }
	whole := &tab{t: t, browser: c}
	whole.call("Target.createBrowserContext", nil, &made)
	return c.createTab(t, cdp{"url": "about:blank", "browserContextId": made.BrowserContextID})
}

func (c *chromium) createTab(t testing.TB, target cdp) *tab {
	t.Helper()
	var made struct{ TargetID, SessionID string }
	whole := &tab{t: t, browser: c}
	whole.call("Target.createTarget", target, &made)
	t.Cleanup(func() { whole.try("Target.closeTarget", cdp{"targetId": made.TargetID}, nil) })
	whole.call("Target.attachToTarget", cdp{"targetId": made.TargetID, "flatten": true}, &made)
	return &tab{t, c, made.SessionID}
}

// call calls a DevTools method, and decodes the response into result unless that is nil.
func (p *tab) call(method string, params cdp, result any) {
	p.t.Helper()
	if err := p.try(method, params, result); err != nil {
		p.t.Fatalf("DevTools call %s: %v", method, err)
	}
}

func (p *tab) try(method string, params cdp, result any) error {
	c := p.browser
	answer := make(chan cdpMessage, 1)
	c.mu.Lock()
	c.lastID++
	c.waiting[c.lastID] = answer
	request := cdp{"id": c.lastID, "method": method, "params": params, "sessionId": p.session}
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), browserPatience)
	defer cancel()
	if err := wsjson.Write(ctx, c.conn, request); err != nil {
		return err
	}
	select {
	case m := <-answer:
		if m.Error != nil {
			return fmt.Errorf("the browser returned the error %s", m.Error)
		}
		return unmarshalIfWanted(m.Result, result)
	case <-c.gone:
		return fmt.Errorf("the browser exited during %s", method)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func unmarshalIfWanted(text []byte, into any) error {
	if into == nil {
		return nil
	}
	return json.Unmarshal(text, into)
}

// events returns the parameters of all events of one name so far.
func (p *tab) events(method string) []json.RawMessage {
	p.browser.mu.Lock()
	defer p.browser.mu.Unlock()
	return slices.Clone(p.browser.events[[2]string{p.session, method}])
}

// open goes to a URL, and waits until its document is loaded.
func (p *tab) open(url string) *tab {
	p.t.Helper()
	var went struct{ ErrorText string }
	if p.call("Page.navigate", cdp{"url": url}, &went); went.ErrorText != "" {
		p.t.Fatalf("open %s: %s", url, went.ErrorText)
	}
	p.await(`document.readyState == "complete"`)
	return p
}

// eval runs JavaScript, waits for it if it is a promise, and reads its value into result unless that is nil.
func (p *tab) eval(script string, result any) {
	p.t.Helper()
	if err := p.tryEval(script, result); err != nil {
		p.t.Fatalf("evaluate %s: %v", script, err)
	}
}

func (p *tab) tryEval(script string, result any) error {
	var ran struct {
		Result           struct{ Value json.RawMessage }
		ExceptionDetails json.RawMessage
	}
	if err := p.try("Runtime.evaluate", cdp{"expression": script, "awaitPromise": true, "returnByValue": result != nil}, &ran); err != nil {
		return err
	}
	if ran.ExceptionDetails != nil {
		return fmt.Errorf("the script threw %s", ran.ExceptionDetails)
	}
	return unmarshalIfWanted(ran.Result.Value, result)
}

// await waits until an expression is truthy. Until then it may throw.
func (p *tab) await(condition string) {
	p.t.Helper()
	waittest.Until(p.t, func() string {
		var problem string
		if err := p.tryEval(`(`+condition+`) ? "" : "false, want true; the page shows:\n" + document.body.innerText.slice(0, 2000)`, &problem); err != nil {
			problem = err.Error()
		}
		if problem == "" {
			return ""
		}
		return condition + ": " + problem
	})
}

// press presses keys in order. A key is a character or a name as in KeyboardEvent.key, with an optional prefix "Shift+".
func (p *tab) press(keys ...string) {
	p.t.Helper()
	codes := map[string]int{"Backspace": 8, "Tab": 9, "Enter": 13, "Escape": 27, " ": 32, "PageUp": 33, "PageDown": 34, "End": 35, "Home": 36,
		"ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}
	for _, key := range keys {
		key, shift := strings.CutPrefix(key, "Shift+")
		event := cdp{"key": key, "windowsVirtualKeyCode": codes[key]}
		if shift {
			event["modifiers"] = 8
		}
		if key == "Enter" {
			event["text"] = "\r"
		} else if len([]rune(key)) == 1 {
			event["text"] = key
		}
		for _, kind := range []string{"keyDown", "keyUp"} {
			event["type"] = kind
			p.call("Input.dispatchKeyEvent", event, nil)
		}
	}
}

// click waits until an element is visible, and clicks it.
func (p *tab) click(selector string) {
	p.t.Helper()
	p.await(fmt.Sprintf(`(e => e.checkVisibility() && (e.click(), true))(document.querySelector(%q))`, selector))
}

// paste inserts text into the focused element.
func (p *tab) paste(text string) {
	p.t.Helper()
	p.call("Input.insertText", cdp{"text": text}, nil)
}

// screenshot returns the whole page as PNG.
func (p *tab) screenshot() []byte {
	p.t.Helper()
	var shot struct{ Data []byte }
	p.call("Page.captureScreenshot", cdp{"captureBeyondViewport": true}, &shot)
	return shot.Data
}

// pageSeen returns the response of inspect that a tab shows.
func pageSeen(page *tab) (got seen) {
	page.t.Helper()
	page.eval(`JSON.parse(document.querySelector("pre").textContent)`, &got)
	return got
}
