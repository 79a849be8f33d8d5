package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"sync"
	"testing"

	"roost/internal/testkit/porttest"
)

// TestBasicsOnThisKernel uses the system calls and the assembly that differ between kernels and architectures. It needs
// no other program, so that make hosts can run it in a bare guest.
func TestBasicsOnThisKernel(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	authority := newCA(t)
	own := porttest.Free(t)
	p := authority.issue(t, 2, "127.0.0.1")
	b := serveConfig(t, 3, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners:
  web: { address: %q }
  tls: { address: %q, tls: { certificates: [ { cert: %q, key: %q } ] } }
  tcp: { address: %q, protocol: tcp }
  own: { address: %q, service: app }
routes: [ { match: { listener: [ web, tls, tcp ] }, key: client_ip, pool: echo } ]
pools: { echo: { keeps: sessions, nodes: [ %s ], health: { probe: none } } }
services: { app: { command: [ env, %s=app, %q, ":3000" ], port: 3000 } }
`, porttest.Free(t), porttest.Free(t), p.cert, p.key, porttest.Free(t), own, nodeList(echoes(t, 1)...), nodeEnv, self))
	defer b.roost(t, "stop") // the last process is not a child of the test

	client := func(http2 bool) *http.Client {
		tr := &http.Transport{TLSClientConfig: authority.trust(), Protocols: new(http.Protocols), DisableKeepAlives: true}
		tr.Protocols.SetHTTP1(!http2)
		tr.Protocols.SetHTTP2(http2)
		return &http.Client{Transport: tr}
	}
	ways := []struct {
		name, url string
		client    *http.Client
	}{
		{"HTTP", "http://" + b.addrs["web"], client(false)},
		{"TLS", "https://" + b.addrs["tls"], client(false)},
		{"HTTP/2", "https://" + b.addrs["tls"], client(true)},
		{"TCP", "http://" + b.addrs["tcp"], client(false)},
		{"a service", "http://" + own, client(false)},
	}
	body := make([]byte, 4<<20)
	rand.Read(body)
	for _, way := range ways {
		var c call
		if exchange(t.Context(), way.client, way.url, body, &c); c.failed() {
			t.Errorf("a large body through %s: %v", way.name, &c)
		}
	}

	// Each client waits for its response, because any fixed rate can overload an emulated CPU.
	upgrading, upgraded := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer upgraded()
	for _, way := range ways {
		clients.Go(func() {
			for last := false; !last; {
				last = upgrading.Err() != nil
				var c call
				if exchange(t.Context(), way.client, way.url, nil, &c); c.failed() {
					t.Errorf("a request through %s during the upgrade: %v", way.name, &c)
					return
				}
			}
		})
	}
	b.upgrade(t)
	upgraded()
	clients.Wait()

	if s := b.status(t).Services; len(s) != 1 || s[0].Starts != 1 || s[0].Relayed != "" {
		t.Errorf("the services are %+v, want one that started once and took over its listener", s)
	}
}
