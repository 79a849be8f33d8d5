package e2e

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"testing"

	"roost/internal/testkit/waittest"
)

var soakRounds = flag.Int("soak.rounds", 0, "the `number` of rounds of the soak test, which is skipped without it")

func (s *soak) run(t *testing.T) {
	defer s.roost(t, "stop") // the last process is not a child of the test
	client := newClient(t, false)
	client.Transport.(*http.Transport).MaxConnsPerHost = 4
	traffic := startLoad(t, 200, func(ctx context.Context, c *call) {
		// Keys recur once, so that they count as sessions.
		exchange(ctx, client, s.url(fmt.Sprintf("/%s/%d", soakKinds()[c.n%4], c.n/8)), nil, c)
	})

	var history signsHistory
	for range *soakRounds {
		s.change(t)
		s.openStream(t)
		history = append(history, s.signs(t))
	}
	history.check(t, "one process")
	s.closeStreams()

	history = nil
	for range *soakRounds / 5 {
		s.upgrade(t)
		s.client.CloseIdleConnections() // they lead to the old process, which does not reload
		s.change(t)
		waittest.For(t, "the old process exits", func() bool { return len(processesOf(s.bin)) <= s.processes })
		history = append(history, s.signs(t))
	}
	history.check(t, "upgrades")
	wantNoFailure(t, traffic.finish(t))
}

func soakKinds() []string { return []string{"cache", "sessions", "conversations", "rooms"} }

const (
	soakSites = 300
	// soakFresh is the number of nodes and of pools that come and go in a round.
	soakFresh = 8
	// soakProgram is the services' program. Its arguments are a version, and the KiB of output at its start.
	soakProgram = `process.stdout.write(("x".repeat(1023) + "\n").repeat(process.argv[3]))
require("http").createServer((q, a) => a.end(process.argv[2])).listen(3000)`
)

// soak is a balancer with pools of each kind, and either services or gossip without peers.
type soak struct {
	*balancer
	dir, bin    string
	web, gossip string
	nodes       []string
	events      string // a node whose responses never end
	client      *http.Client
	round       int
	streams     []*http.Response
	processes   int // that run bin outside an upgrade
}

// configure writes the file of this round, and returns its path. The service app gets a new version. One node of
// each kind of pool, some pools with their routes, and a second service get names that were never used.
func (s *soak) configure(t *testing.T) string {
	type object = map[string]any
	var routes []object
	pools := object{}
	add := func(name string, pool object) {
		routes = append(routes, object{"name": name, "match": object{"path": "/" + name + "/*"}, "key": "path", "pool": name})
		pool["limits"] = object{"idle_timeout": "400ms", "body_timeout": "1h"} // idle connections would blur the count of descriptors
		pools[name] = pool
	}
	unchecked := object{"probe": "none"}
	for _, kind := range soakKinds() {
		pool := object{"keeps": kind, "nodes": []string{"a=" + s.nodes[0], "b=" + s.nodes[1], fmt.Sprintf("c%d=%s", s.round, s.nodes[2])}}
		switch kind {
		case "sessions", "conversations":
			pool["remember"] = "10s"
		case "rooms":
			pool["moves"] = object{"remember": "10s"}
		}
		add(kind, pool)
	}
	add("events", object{"nodes": []string{s.events}, "health": unchecked})
	add("edited", object{"nodes": s.nodes[:1], "health": unchecked})
	for i := range soakSites {
		add(fmt.Sprint("site", i), object{"nodes": s.nodes[:1], "health": unchecked})
	}
	for i := range soakFresh {
		add(s.freshName(i), object{"nodes": s.nodes[:1]})
	}
	services := object{}
	for name, output := range s.services() {
		services[name] = object{"command": []string{"node", s.dir + "/program.js", fmt.Sprint(s.round), output}, "port": 3000}
		add(name, object{"service": name})
	}
	config := object{"watch": false, "listeners": object{"web": object{"address": s.web}}, "admin": object{"listen": s.admin},
		"routes": routes, "pools": pools}
	if s.gossip != "" {
		config["gossip"] = object{"key": s.dir + "/gossip.key", "listen": s.gossip}
	} else {
		config["services"] = services
	}
	text, err := json.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	return files(s.dir).write(t, "roost.yaml", text)
}

func (s *soak) freshName(i int) string { return fmt.Sprint("fresh", s.round*soakFresh+i) }

// services returns the services of this round, each with the KiB that it prints.
func (s *soak) services() map[string]string {
	if s.gossip != "" {
		return nil
	}
	return map[string]string{"app": "0", fmt.Sprint("branch", s.round): "64"}
}

// change reloads, uses everything that is new, and adds and removes nodes through the API.
func (s *soak) change(t *testing.T) {
	s.round++
	s.configure(t)
	s.must(t, "reload")
	for service := range s.services() {
		waittest.For(t, service+" has the new version", func() bool {
			_, version := get(t, s.client, s.url("/"+service+"/"))
			return version == fmt.Sprint(s.round)
		})
	}
	edit := func(method, path, body string) {
		if status, _, text := s.send(t, method, "/api/v1/pools/edited/nodes"+path, body); status >= 300 {
			t.Fatalf("%s of node %s%s: status %d, %s", method, path, body, status, text)
		}
	}
	for i := range soakFresh {
		get(t, s.client, s.url("/"+s.freshName(i)+"/"))
		edit(http.MethodPost, "", fmt.Sprintf(`{"name": %q, "address": %q}`, s.freshName(i), s.nodes[1]))
		get(t, s.client, s.url("/edited/"+s.freshName(i)))
		edit(http.MethodDelete, "/"+s.freshName(i), "")
	}
}

// openStream opens an event stream that outlives this round's configuration.
func (s *soak) openStream(t *testing.T) {
	resp, err := s.client.Get(s.url("/events/"))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("the event stream got %v, %v; want status 200", resp, err)
	}
	s.streams = append(s.streams, resp)
}

func (s *soak) closeStreams() {
	for _, resp := range s.streams {
		resp.Body.Close()
	}
	s.streams = nil
}
