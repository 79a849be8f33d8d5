// Package docker discovers nodes by container label, using Docker or Podman.
//
// It requests only container lists and events, because write access to Docker's socket is
// equivalent to root.
package docker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
	"roost/internal/discover/rest"
)

const (
	listTimeout = 10 * time.Second
	// listAgain is the interval for listing containers without an event. Some network changes
	// produce no event, and the stream may be dead.
	listAgain = time.Minute
	// gap is the minimum time between listings, because starting 1,000 containers produces 1,000
	// events.
	gap = 200 * time.Millisecond
	// healthDelay is how long Podman may take to store a health check result after it has sent the
	// event.
	healthDelay = time.Second
)

// Source discovers the containers that have a label.
type Source struct {
	conf  core.NodeSource
	env   func(name string) string
	reach func() (host string, known bool)
	nets  func() []netip.Prefix
	again time.Duration // listAgain, except in tests

	// sibling is true if the daemon is reached through a container on one of our networks, and so
	// runs on this machine.
	sibling bool
	exits   exits
}

// New returns a source that queries the daemon at DOCKER_HOST, or else the local one. reach returns
// the host at which other balancers reach this machine, or "" if there are none, and whether that
// has been determined yet.
func New(conf core.NodeSource, reach func() (host string, known bool)) *Source {
	return &Source{conf: conf, env: os.Getenv, reach: reach, nets: ownNetworks, again: listAgain}
}

// ownNetworks returns the networks of this machine, or of the container that Roost runs in.
func ownNetworks() (all []netip.Prefix) {
	addresses, _ := net.InterfaceAddrs() // on error, published ports are used
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p.Masked())
		}
	}
	return all
}

// Follow calls heard with the containers, initially and whenever one starts or stops.
func (s *Source) Follow(ctx context.Context, heard func(nodelist.Answer)) error {
	server, host, err := s.daemon()
	if err != nil {
		return err
	}
	client := rest.New(server)
	defer client.Close()
	s.sibling = host != "" && s.isSibling(ctx, client, host)
	if s.sibling {
		host = ""
	}
	ctx, cancel := context.WithCancel(ctx)
	changed, ended := make(chan struct{}, 1), make(chan error, 1)
	signal := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	go func() { ended <- s.watch(ctx, client, signal) }()
	watching := true
	defer func() {
		if cancel(); watching {
			<-ended
		}
	}()
	for {
		a, err := s.list(ctx, client, host)
		if err != nil {
			return s.explain(err)
		}
		heard(a)
		select {
		case <-time.After(gap):
		case <-ctx.Done():
			return ctx.Err()
		}
		select {
		case <-changed:
		case err := <-ended:
			watching = false
			return s.explain(err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// isSibling reports whether host is one of the daemon's own containers, such as a socket proxy, on
// one of our networks.
func (s *Source) isSibling(ctx context.Context, client *rest.Client, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	nets := s.nets()
	ips = slices.DeleteFunc(ips, func(ip netip.Addr) bool {
		return !slices.ContainsFunc(nets, func(p netip.Prefix) bool { return p.Contains(ip.Unmap()) })
	})
	var all []container
	if len(ips) > 0 {
		client.Get(ctx, "/containers/json", listTimeout, &all) // on error, the next listing fails too
	}
	for _, c := range all {
		for _, n := range c.NetworkSettings.Networks {
			if slices.ContainsFunc(ips, func(ip netip.Addr) bool {
				return ip.Unmap().String() == n.IPAddress || ip.String() == n.GlobalIPv6Address
			}) {
				return true
			}
		}
	}
	return false
}

// watch calls changed for each relevant event, until ctx is done or the daemon fails.
func (s *Source) watch(ctx context.Context, client *rest.Client, changed func()) error {
	path := "/events?" + filters(map[string][]string{"type": {"container"}, "label": {s.conf.Name}})
	var healthStored time.Time
	for {
		began, open := time.Now(), false
		opened := func() { open = true; changed() }
		// The listing that opened triggers covers any events before the stream began.
		err := client.Stream(ctx, path, s.again, opened, func(event json.RawMessage) error {
			var e struct {
				Action, Status string // old versions send only Status
				Actor          struct{ ID string }
			}
			if err := json.Unmarshal(event, &e); err != nil {
				return err
			}
			if action := cmp.Or(e.Action, e.Status); action == "die" || action == "died" {
				s.exits.died(e.Actor.ID)
			}
			if e.Action == "exec_died" && time.Until(healthStored) < healthDelay { // Podman only; Docker sends exec_die
				healthStored = time.Now().Add(2 * healthDelay) // batch a second's checks into one listing
				time.AfterFunc(2*healthDelay, changed)
			}
			if !strings.HasPrefix(e.Action+e.Status, "exec_") { // health checks produce many exec events
				changed()
			}
			return nil
		})
		if err == nil && time.Since(began) < time.Second {
			err = errors.New("the event stream closed immediately")
		}
		if err != nil {
			return err
		}
		if !open { // the daemon may be hung; the next listing will detect that
			changed()
		}
	}
}

// explain adds a suggested remedy to err.
func (s *Source) explain(err error) error {
	switch {
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("query Docker: %w; give Roost's user access to the socket, or set DOCKER_HOST to a proxy that allows only listing and events", err)
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("query Docker: %w; start Docker or Podman's socket, or set DOCKER_HOST", err)
	}
	return fmt.Errorf("query Docker: %w", err)
}

func filters(f map[string][]string) string {
	text, err := json.Marshal(f)
	if err != nil {
		panic(err) // cannot happen: the map always marshals
	}
	return url.Values{"filters": {string(text)}}.Encode()
}

// daemon locates the API as Docker's own client does, and also looks for Podman's. host is the
// daemon's machine, or "" if it is local.
func (s *Source) daemon() (server rest.Server, host string, err error) {
	text := s.env("DOCKER_HOST")
	if text == "" {
		text = s.env("CONTAINER_HOST") // Podman's variable
	}
	if text == "" {
		runtime := s.env("XDG_RUNTIME_DIR")
		sockets := []string{"/var/run/docker.sock", "/run/podman/podman.sock", filepath.Join(runtime, "docker.sock"), filepath.Join(runtime, "podman/podman.sock")}
		i := slices.IndexFunc(sockets, func(name string) bool { _, err := os.Stat(name); return err == nil })
		text = "unix://" + sockets[max(i, 0)]
	}
	u, err := url.Parse(text)
	if err != nil {
		return server, "", fmt.Errorf("read DOCKER_HOST: %w", err)
	}
	switch u.Scheme {
	case "unix":
		return rest.Server{URL: "http://docker", Socket: u.Path}, "", nil
	case "tcp", "http", "https":
	default:
		return server, "", fmt.Errorf("DOCKER_HOST is %s, and Roost can't connect to %s; write unix:// or tcp://", text, u.Scheme)
	}
	if u.Scheme == "tcp" && u.Port() == "" {
		u.Host = net.JoinHostPort(u.Hostname(), "2375")
	}
	server.URL = "http://" + u.Host
	if u.Scheme == "https" || s.env("DOCKER_TLS_VERIFY") != "" {
		dir := s.env("DOCKER_CERT_PATH")
		if dir == "" {
			dir = filepath.Join(s.env("HOME"), ".docker")
		}
		server.URL = "https://" + u.Host
		server.TLS, err = rest.TLSFiles(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
		if err != nil {
			return server, "", fmt.Errorf("read the certificates in DOCKER_CERT_PATH: %w", err)
		}
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.IsLoopback() || u.Hostname() == "localhost" {
		return server, "", nil // such as a proxy for the socket
	}
	return server, u.Hostname(), nil
}

// container holds the relevant fields of an entry in a container list.
type container struct {
	ID              string `json:"Id"`
	Names           []string
	Status          string
	Ports           []port
	NetworkSettings struct {
		Networks map[string]struct{ IPAddress, GlobalIPv6Address string }
	}
}

type port struct {
	IP                      string // host IP address; "" for all
	PrivatePort, PublicPort int
	Type                    string
}

func (s *Source) list(ctx context.Context, client *rest.Client, host string) (a nodelist.Answer, err error) {
	var all []container
	path := "/containers/json?" + filters(map[string][]string{"label": {s.conf.Name}, "status": {"running"}})
	header, err := client.Get(ctx, path, listTimeout, &all)
	if err == nil && header.Get("Libpod-Api-Version") != "" {
		err = s.addHealth(ctx, client, all)
	}
	if err != nil {
		return a, err
	}
	reach, known := s.reach()
	if !known {
		return a, errors.New("this machine's advertised address is not known yet")
	}
	return s.answer(all, host, reach), nil
}

// addHealth marks containers that are not healthy. Podman 4.3 omits health from the status text,
// but can filter by it.
func (s *Source) addHealth(ctx context.Context, client *rest.Client, all []container) error {
	var unready []container
	path := "/containers/json?" + filters(map[string][]string{"label": {s.conf.Name}, "status": {"running"}, "health": {"starting", "unhealthy"}})
	if _, err := client.Get(ctx, path, listTimeout, &unready); err != nil {
		return err
	}
	for i := range all {
		if slices.ContainsFunc(unready, func(c container) bool { return c.ID == all[i].ID }) {
			all[i].Status += " (unhealthy)"
		}
	}
	return nil
}

// answer converts containers to node entries. host is the daemon's machine, or "" if it is local.
// reach is the host at which other balancers reach this machine.
func (s *Source) answer(all []container, host, reach string) (a nodelist.Answer) {
	if len(all) == 0 {
		a.Notes = []string{fmt.Sprintf("no running container has the label %s", s.conf.Name)}
	}
	nets, addresses := s.nets(), map[string]string{}
	for _, c := range all {
		address, why := s.address(&c, host, reach, nets)
		if why != "" {
			a.Notes = append(a.Notes, fmt.Sprintf("container %s is left out: %s", c.name(), why))
			continue
		}
		e := nodelist.Entry{Address: address, Unready: strings.Contains(c.Status, "(unhealthy)") || strings.Contains(c.Status, "(health: starting)")}
		if reach == "" { // in a cluster, container names may repeat across machines
			e.Name = nodelist.Name(c.name())
		}
		a.Entries, addresses[c.ID] = append(a.Entries, e), address
	}
	a.Ended = s.exits.listed(addresses, time.Now())
	return a
}

func (c *container) name() string {
	if len(c.Names) == 0 {
		return c.ID[:min(len(c.ID), 12)]
	}
	return strings.TrimPrefix(c.Names[0], "/")
}

// address returns the address at which a container is reachable, or the reason why it is not. It
// uses the container's own address if this balancer is alone and shares a network with the
// container, and otherwise a published port.
func (s *Source) address(c *container, host, reach string, nets []netip.Prefix) (address, why string) {
	number, why := s.port(c)
	if why != "" {
		return "", why
	}
	_, onHost := c.NetworkSettings.Networks["host"]
	if host == "" && reach == "" {
		if onHost && !s.sibling {
			return nodelist.Address("127.0.0.1", number), ""
		}
		var own []string
		for _, n := range c.NetworkSettings.Networks {
			for _, text := range []string{n.IPAddress, n.GlobalIPv6Address} {
				if ip, err := netip.ParseAddr(text); err == nil && slices.ContainsFunc(nets, func(p netip.Prefix) bool { return p.Contains(ip) }) {
					own = append(own, nodelist.Address(text, number))
				}
			}
		}
		if len(own) > 0 {
			return slices.Min(own), "" // a stable choice
		}
		if s.sibling { // our loopback is not the host's
			return "", "Roost's container is in none of its networks; add both to one, as with 'docker network connect'"
		}
	}
	outside := host
	if outside == "" {
		outside = reach
	}
	if onHost {
		return nodelist.Address(outside, number), ""
	}
	for _, p := range c.Ports {
		if p.PrivatePort != number || p.PublicPort == 0 || p.Type != "tcp" {
			continue
		}
		ip, err := netip.ParseAddr(p.IP)
		switch all := err != nil || ip.IsUnspecified(); {
		case all && outside != "":
			return nodelist.Address(outside, p.PublicPort), ""
		case all:
			return nodelist.Address("127.0.0.1", p.PublicPort), ""
		case !ip.IsLoopback() || outside == "":
			return nodelist.Address(p.IP, p.PublicPort), ""
		}
	}
	if outside != "" {
		return "", fmt.Sprintf("other machines can't reach its port %d; publish it, as in 'docker run -p %d'", number, number)
	}
	return "", fmt.Sprintf("this machine is in none of its networks; publish port %d, as in 'docker run -p %d'", number, number)
}

// port returns the configured port, or else the container's only TCP port.
func (s *Source) port(c *container) (number int, why string) {
	if s.conf.Port != "" {
		number, err := strconv.Atoi(s.conf.Port)
		if err != nil {
			return 0, err.Error()
		}
		return number, ""
	}
	var all []int
	for _, p := range c.Ports {
		if p.Type == "tcp" && !slices.Contains(all, p.PrivatePort) {
			all = append(all, p.PrivatePort)
		}
	}
	slices.Sort(all)
	switch len(all) {
	case 0:
		return 0, fmt.Sprintf("its port is not known; write for example \"%s:8080\"", s.conf)
	case 1:
		return all[0], ""
	}
	return 0, fmt.Sprintf("it has the ports %s; write for example \"%s:%d\"", strings.Trim(fmt.Sprint(all), "[]"), s.conf, all[0])
}
