package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestAppExamplesHaveNoWarnings(t *testing.T) {
	t.Parallel()
	names, _ := filepath.Glob("../examples/apps/*.yaml")
	if len(names) < 6 {
		t.Fatalf("files in examples/apps = %v, want at least 6", names)
	}
	authority := newCA(t)
	authority.issue(t, 2, "example.com")
	for _, name := range names {
		text := strings.ReplaceAll(readText(t, name), "certs/", authority.dir+"/")
		if !strings.Contains(text, "# This file works with ") && !strings.Contains(text, "# This file has not been run against ") {
			t.Errorf("%s does not state whether it has been run against its program", name)
		}
		file := files(t.TempDir()).write(t, filepath.Base(name), []byte(text))
		if stdout, stderr, code := command(t, patience, "", roostBinary(t), "check", file); code != 0 || stdout+stderr != file+": ok\n" {
			t.Errorf("roost check %s: exit code %d, want 0 and no warnings\n%s%s", name, code, stdout, stderr)
		}
	}
}

func TestSynapseExample(t *testing.T) {
	t.Parallel()
	s := serveExample(t, "apps/synapse.yaml")
	c := s.client(t, "web", 1)
	const main, firstSync, sync, rooms, federation = "10.0.1.", "10.0.2.", "10.0.3.", "10.0.4.", "10.0.5."
	for target, pool := range map[string]string{
		"/_matrix/client/v3/sync":                                  firstSync,
		"/_matrix/client/r0/sync?timeout=0":                        firstSync,
		"/_matrix/client/api/v1/rooms/!a:b/initialSync":            firstSync,
		"/_matrix/client/v3/sync?since=s1":                         sync,
		"/_matrix/client/api/v1/events":                            sync,
		"/_matrix/client/v3/rooms/!a:b/messages":                   rooms,
		"/_matrix/client/v3/rooms/!a:b/typing/@c:d":                main,
		"/_matrix/federation/v1/send/17":                           federation,
		"/_matrix/federation/v1/event/%24a%2fb%7E?ver=1&ver=%32":   main, // signed, so it must arrive unchanged
		"/_synapse/client/oidc/callback":                           main,
		"/_matrix/client/v3/directory/room/%23admin%3Aexample.com": main,
	} {
		if got := c.get(target).seen(); !strings.HasPrefix(got.Node, pool) || got.Target != target {
			t.Errorf("GET %s reached %s as %s, want it unchanged at a node in %s0/24", target, got.Node, got.Target, pool)
		}
	}
	s.client(t, "federation", 1).get("/_matrix/key/v2/server").seen()
	c.get("/.well-known/matrix/server").expect(200, "Content-Type", "application/json").contains(`"m.server"`)
	c.get("/.well-known/matrix/client").expect(200, "Access-Control-Allow-Origin", "*").contains(`"m.homeserver"`)
	c.get("/_synapse/admin/v2/users").expect(403)
	c.get("/_synapse/client/..%2Fadmin/v2/users").expect(403)
	c.get("/_synapse/metrics").expect(404)

	checkOneNodeEach(t, 3, func(name string) (nodes []string) {
		for _, room := range pathSpellings("!" + name + ":example.com") {
			nodes = append(nodes, c.get("/_matrix/client/v3/rooms/"+room+"/messages").seen().Node,
				c.get("/_matrix/client/api/v1/rooms/"+room+"/send/m.room.message/1").seen().Node)
		}
		return nodes
	})
	checkOneNodeEach(t, 3, func(name string) []string { // two devices of one user
		token := fmt.Sprintf("syt_%x_", name)
		return []string{
			c.get("/_matrix/client/v3/sync?since=s1", "Authorization", "Bearer "+token+"phone_1").seen().Node,
			c.get("/_matrix/client/r0/sync?since=s2&access_token=" + token + "laptop_2").seen().Node,
		}
	})
}

func TestJitsiExample(t *testing.T) {
	t.Parallel()
	c := serveExample(t, "apps/jitsi.yaml").client(t, "web", 1)
	for _, tenant := range []string{"", "/Acme"} {
		checkOneNodeEach(t, 4, func(name string) (nodes []string) {
			for _, room := range pathSpellings(name, strings.ToUpper(name)) {
				nodes = append(nodes, c.get(tenant+"/"+room).seen().Node)
			}
			prefix := strings.ToLower(tenant)
			rooms := querySpellings(strings.ToLower(name))
			return append(nodes, c.socket(prefix+"/xmpp-websocket?room="+rooms[0]).Node,
				c.get(prefix+"/http-bind?room="+rooms[1]).seen().Node, c.get(prefix+"/conference-request/v1?room="+rooms[2]).seen().Node)
		})
	}
	c.get("/conference-request/v1").expect(400)
	c.get("/acme/conference-request/v1").expect(400)
	for _, target := range []string{"/", "/libs/app.js", "/acme/css/all.css"} {
		c.get(target).expect(200, "Strict-Transport-Security", "max-age=31536000")
	}
}

func TestCollaboraExample(t *testing.T) {
	t.Parallel()
	s := serveExample(t, "apps/collabora.yaml", "\npools:", "\nlog: { access: stdout }\npools:")
	c := s.client(t, "web", 1)
	checkOneNodeEach(t, 4, func(name string) (nodes []string) {
		document := "https://cloud.example.com/wopi/files/" + name
		for _, src := range querySpellings(document) {
			nodes = append(nodes, c.get("/browser/1a2b/cool.html?lang=de&WOPISrc="+src).seen().Node)
		}
		query := "?WOPISrc=" + url.QueryEscape(document)
		target := "/cool/" + url.QueryEscape(document+"?access_token=hunter2") + "/ws" + query + "&compat=/ws"
		got := c.socket(target)
		if got.Target != target {
			t.Errorf("the node received the target %s, want %s", got.Target, target)
		}
		return append(nodes, got.Node, c.get("/cool/clipboard"+query).seen().Node)
	})
	if line := s.logLine(t, `"route":"socket"`); strings.Contains(fmt.Sprint(line), "hunter2") {
		t.Errorf("the access log leaks the access token: %v", line)
	}
	c.get("/hosting/discovery").seen()
	c.get("/cool/document/ws").expect(400)
	for _, target := range []string{"/browser/dist/admin/admin.html", "/cool/adminws", "/cool/getMetrics", "/cool//adminws/"} {
		c.get(target).expect(403)
	}
}

func TestEtherpadExample(t *testing.T) {
	t.Parallel()
	c := serveExample(t, "apps/etherpad.yaml").client(t, "web", 1)
	checkOneNodeEach(t, 4, func(name string) (nodes []string) {
		for _, pad := range pathSpellings(name, strings.ToLower(name)) {
			nodes = append(nodes, c.get("/p/"+pad).seen().Node)
		}
		pads := querySpellings(name)
		call, _ := json.Marshal(map[string]string{"padID": name, "text": "new"})
		resp, err := c.client.Post("https://example.com/api/1/setText", "application/json", bytes.NewReader(call))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var got seen
		json.NewDecoder(resp.Body).Decode(&got) // after an error, the node differs
		nodes = append(nodes, got.Node)
		return append(nodes, c.get("/p/"+url.PathEscape(name)+"/export/txt").seen().Node,
			c.socket("/socket.io/?EIO=4&transport=websocket&padId="+pads[0]).Node,
			c.get("/socket.io/?EIO=4&transport=polling&padId="+pads[1]).seen().Node, c.get("/api/1/getText?padID="+pads[2]).seen().Node)
	})
	c.get("/admin/settings").expect(403)
	c.get("/p/admin").seen()
}

func TestKeycloakExample(t *testing.T) {
	t.Parallel()
	c := serveExample(t, "apps/keycloak.yaml").client(t, "web", 1)
	for i := range 100 {
		cookie := fmt.Sprintf("AUTH_SESSION_ID=session%d.signature.kc%d", i, i%3+1)
		if got, want := c.get("/realms/shop/login-actions/authenticate", "Cookie", cookie).seen().Node, fmt.Sprintf("10.0.1.%d:8080", i%3+1); got != want {
			t.Fatalf("request with cookie %s went to node %s, want %s", cookie, got, want)
		}
	}
	c.get("/realms/shop/account", "Cookie", "AUTH_SESSION_ID=session.unknown").seen()
	got := c.get("/realms/shop/account", "X-Forwarded-For", "10.0.0.1", "X-Forwarded-Port", "1").seen()
	expectHeader(t, "request", got.Header, "X-Forwarded-For", "127.0.0.1", "X-Forwarded-Proto", "https", "X-Forwarded-Port", "")
	c.get("/resources/a/login.css").seen()
	for _, target := range []string{"/admin/", "/realms/master/account", "/realms/master;a/account", "/resources/..;/admin/"} {
		c.get(target).expect(403)
	}
	for _, target := range []string{"/", "/metrics", "/health", "/realms/../metrics"} {
		c.get(target).expect(404)
	}
}

func TestPatroniExample(t *testing.T) {
	t.Parallel()
	var primary atomic.Int32 // 0 during a failover
	primary.Store(1)
	edits := append([]string{"interval: 1s", "interval: 250ms"}, allowLoopback...)
	for i := int32(1); i <= 3; i++ {
		api := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if (r.URL.Path == "/primary") != (primary.Load() == i) {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
		edits = append(edits, fmt.Sprintf("10.0.1.%d, ports: { sql: 5432, api: 8008 }", i),
			fmt.Sprintf("127.0.0.1, ports: { sql: %s, api: %s }", portIn(greeter(t, fmt.Sprint("pg", i))), portIn(api)))
	}
	s := serveExample(t, "apps/patroni.yaml", edits...)
	// await waits until 30 connections in a row reach the wanted servers and no others. "" stands for a refusal.
	await := func(listener string, want ...string) {
		t.Helper()
		waittest.Until(t, func() string {
			got := map[string]bool{}
			for range 30 {
				got[readGreeting(t, s.addrs[listener])] = true
			}
			if names := slices.Sorted(maps.Keys(got)); !slices.Equal(names, want) {
				return fmt.Sprintf("listener %s leads to %q, want %q", listener, names, want)
			}
			return ""
		})
	}
	await("write", "pg1")
	await("read", "pg2", "pg3")
	primary.Store(0)
	await("write", "")
	primary.Store(2)
	await("write", "pg2")
	await("read", "pg1", "pg3")
}
