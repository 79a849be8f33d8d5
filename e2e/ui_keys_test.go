package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/testkit/waittest"
)

func TestWebPageTellsTheTruthAboutKeys(t *testing.T) {
	c := startChromium(t)
	t.Run("pins", func(t *testing.T) { checkPinsOnThePage(t, c) })
	t.Run("a misspelled header", func(t *testing.T) { checkMisspelledHeaders(t, c) })
	t.Run("every remark of the API", func(t *testing.T) { checkRemarksReachThePage(t, c) })
}

func checkPinsOnThePage(t *testing.T, c *chromium) {
	m := newMember(t, "lb1", nodeList(echoes(t, 2)...), freePorts(t, 3))
	m.gossip = ""
	m.more = `routes: [ { key: host } ]`
	boot(t, m)
	p := c.newPage(t).open(m.loginLink(t).URL)
	p.await(showsView)
	for typed, cause := range map[string]string{"Shop.Example.com": "is in lower case", "shop.example.com ": "neither begins nor ends with a space"} {
		warning := `Warning: no request can have the key .*` + cause + `; did you mean "shop\.example\.com"`
		p.find(typed)
		p.awaitText("dialog", warning)
		p.press("p", "Enter")
		p.awaitQuestion(warning)
		p.press("y")
		p.awaitText("dialog", `is pinned\s+`+warning)
		p.press("Escape")
		p.await(dialogClosed)
	}

	p.press("p")
	p.paste("shop.example.com")
	p.press("Tab")
	p.paste("nowhere")
	p.press("Enter")
	p.awaitText("dialog", `Nothing was changed.*nowhere`)
	p.await(`[...document.querySelectorAll("dialog input")].map(e => e.value).join() == "shop.example.com,nowhere"`)
	p.checkLooks("pin")
	p.press("Backspace", "Tab", "ArrowDown", "Shift+Tab", "Enter") // the first node of the list
	p.awaitQuestion(`Pin shop\.example\.com`)
	p.press("y")
	p.awaitText("#events", `pin key "shop\.example\.com" to n1`)

	m.kill()
	boot(t, m)
	p.open("about:blank").open(m.loginLink(t).URL)
	p.awaitText("#pins", `Shop\.Example\.com\s[^]*shop\.example\.com\s+n1`)
	p.checkLooks("pins")

	m.more = `routes: [ { key: "cookie:sid" } ]`
	m.write(t)
	m.must(t, "reload")
	p.awaitText("#pins", `^(#[0-9a-f]{8}\s+n[^#]*){3}$`) // a cookie is a secret

	m.must(t, "nodes", "drain", "n1")
	p.click(`button[aria-label="Drain n2"]`)
	p.awaitText("dialog", "last available node")
	p.press("f")
	p.awaitQuestion("Drain n2")
	p.press("y")
	p.awaitText("#headline", "All nodes of pool default are drained")
}

func checkMisspelledHeaders(t *testing.T, c *chromium) {
	nodes := nodeList(echoes(t, 2)...)
	for _, written := range []struct{ name, keeps string }{{"X-Usr", "sessions"}, {"X-Users", "cache"}, {"X-Uesr", "data; shards: [ n1, n2 ]"}} {
		m := newMember(t, "lb1", nodes, freePorts(t, 3))
		m.gossip = ""
		m.setPool("keeps: " + written.keeps)
		m.more = fmt.Sprintf(`routes: [ { key: "header:%s" } ]`, written.name)
		boot(t, m)
		client := newClient(t, false)
		for range 8 {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+m.web, nil)
			req.Header.Set("X-User", "ann")
			resp, err := client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
		}
		p := c.newPage(t).open(m.loginLink(t).URL)
		p.awaitText("#headline.warn", `they have "header:X-User", not "header:`+written.name)
	}
}

// remarkField matches the JSON names of the fields that hold sentences for an operator.
var remarkField = regexp.MustCompile(`^(warnings?|remarks?|notes?|text|lines|fix|details|placed|placement|origin|route_keys|reason|waits_for|balance|no_output)$`)

// markRemarks gives every list in v one element, and each field that matches remarkField a text of its own, which it returns.
// It leaves out the fields at the given paths.
func markRemarks(v reflect.Value, path string, isRemark bool, skip *regexp.Regexp) (marks []string) {
	if skip.MatchString(path) || !v.CanSet() {
		return nil
	}
	switch v.Kind() {
	case reflect.String:
		if isRemark {
			v.SetString("<" + path + ">")
			return []string{v.String()}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return markRemarks(v.Elem(), path, isRemark, skip)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		return markRemarks(v.Index(0), path, isRemark, skip)
	case reflect.Struct:
		for field, value := range v.Fields() {
			name := regexp.MustCompile(`^[^,]*`).FindString(field.Tag.Get("json"))
			isProse := remarkField.MatchString(name) && field.Tag.Get("enum") == ""
			marks = append(marks, markRemarks(value, path+"."+name, isProse, skip)...)
		}
	}
	return marks
}

// checkRemarksReachThePage fills the remarks of each response that the page reads, including those of fields that are added later.
func checkRemarksReachThePage(t *testing.T, c *chromium) {
	b := serve(t, "--nodes", nodeList(echoes(t, 2)...))
	p := c.newPage(t).open(b.loginLink(t).URL)
	p.await(showsView)
	// The page gets window.canned in place of each response but the login.
	p.eval(`{
		const real = fetch;
		window.fetch = async (url, options) => !url.includes("/stream") ? url.endsWith("/session") ? real(url, options) : Response.json(window.canned)
			: new Response(new ReadableStream({ start: c => c.enqueue(new TextEncoder().encode("event: view\ndata: " + JSON.stringify(window.canned) + "\n\n")) }));
	}`, nil)
	can := func(response any, skip string) []string {
		marks := markRemarks(reflect.ValueOf(response).Elem(), "", false, regexp.MustCompile(skip))
		if len(marks) == 0 {
			t.Fatalf("%T has no remarks", response)
		}
		return marks
	}
	send := func(response any) {
		text, err := json.Marshal(response)
		if err != nil {
			t.Fatal(err)
		}
		p.eval("window.canned = "+string(text), nil)
	}
	want := func(marks []string) {
		t.Helper()
		for _, mark := range marks {
			p.await(fmt.Sprintf("document.body.innerText.includes(%q)", mark))
		}
	}

	var key api.Key
	marks := can(&key, "^none$")
	send(key)
	p.find("/key")
	want(marks)

	var changed api.Changed
	marks = can(&changed, "^none$")
	send(changed)
	p.press("p")
	p.paste("n1")
	p.press("Enter")
	want(marks)
	p.press("y")
	waittest.For(t, "the change is confirmed", func() (shown bool) {
		p.eval(`/is pinned/.test(document.body.innerText)`, &shown)
		return shown
	})
	want([]string{changed.Warning})
	p.press("Escape")

	// Each layout shows one of these parts, and only the screens of pools have nodes and keys.
	for layout, skip := range map[string]string{
		"keys":    `^\.(groups|tenants|service|items|keys\.spread)`, // a key's dialog has its spread
		"groups":  `^\.(tenants|service|items|keys)`,
		"tenants": `^\.(groups|service|items|keys\.spread)`,
		"service": `^\.(groups|tenants|items|keys|nodes|balancers)`,
	} {
		var view api.View
		marks = can(&view, skip)
		view.Screen = api.ScreenPool
		if view.Service != nil {
			view.Screen = api.ScreenService
		}
		view.Pool = "p"
		view.ProblemCount = 9
		send(view)
		p.eval(fmt.Sprintf(`location.hash = "pool=%s"`, layout), nil)
		p.await(fmt.Sprintf(`document.getElementById("main").className == %q`, layout))
		want(marks)
	}
}
