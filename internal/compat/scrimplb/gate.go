package scrimplb

// Without a key, nothing in the gossip proves who has sent it. A member then talks only to the machines of its
// own networks, and to its seeds.

import (
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

const (
	// siteBits is the length of the IPv6 prefix that a cloud's private network or a site has.
	siteBits = 56
	// The latest maxRefusals addresses are reported, each for showRefusal.
	maxRefusals = 8
	showRefusal = time.Minute

	refusalFix = "if it is your machine, let it gossip from a private address, or set $ROOST_GOSSIP_KEY on all machines"
)

// gate decides which addresses may gossip without a key.
type gate struct {
	sites core.Networks
	seeds func() []string
	log   *slog.Logger

	mu      sync.Mutex
	refused map[netip.Addr]time.Time // by address, its latest refusal
}

// newGate returns the gate of a machine with the given addresses.
func newGate(own []netip.Addr, seeds func() []string, log *slog.Logger) *gate {
	var sites []netip.Prefix
	for _, ip := range own {
		if ip.Is6() && core.IsPublic(ip) {
			sites = append(sites, netip.PrefixFrom(ip, siteBits))
		}
	}
	return &gate{sites: core.NetworksOf(sites...), seeds: seeds, log: log, refused: map[netip.Addr]time.Time{}}
}

// admits reports whether a sender or a member may have the address, and records a refusal. A nil gate admits all.
func (g *gate) admits(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	isSeed := func(seed string) bool {
		at, _ := netip.ParseAddrPort(seed)
		return at.Addr() == ip
	}
	if g == nil || !core.IsPublic(ip) || g.sites.Contains(ip) || slices.ContainsFunc(g.seeds(), isSeed) {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.forgetOldRefusals()
	_, known := g.refused[ip]
	if known || len(g.refused) < maxRefusals {
		g.refused[ip] = time.Now()
	}
	if !known && !g.refused[ip].IsZero() {
		g.log.Warn("refused a member with a public address, because the gossip has no key; "+refusalFix, "addr", ip)
	}
	return false
}

func (g *gate) forgetOldRefusals() {
	maps.DeleteFunc(g.refused, func(_ netip.Addr, at time.Time) bool { return time.Since(at) >= showRefusal })
}

// warnings describes the recent refusals.
func (g *gate) warnings() []core.Mistake {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.forgetOldRefusals()
	var addresses []string
	for _, ip := range slices.SortedFunc(maps.Keys(g.refused), netip.Addr.Compare) {
		addresses = append(addresses, ip.String())
	}
	if addresses == nil {
		return nil
	}
	message := fmt.Sprintf("members with a public address are refused, because the gossip has no key: %s", strings.Join(addresses, ", "))
	return []core.Mistake{{Code: "member_refused", Message: message, Fix: refusalFix}}
}

// gatedTransport passes on only the packets and connections that its gate admits.
type gatedTransport struct {
	transport
	packets chan *memberlist.Packet
	streams chan net.Conn
	stop    func() // ends the goroutines, and waits for them
}

func newGatedTransport(t transport, g *gate) *gatedTransport {
	gated := &gatedTransport{transport: t, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	admits := func(from net.Addr) bool {
		at, err := netip.ParseAddrPort(from.String())
		return err == nil && g.admits(at.Addr())
	}
	done := make(chan struct{})
	var filters sync.WaitGroup
	filters.Go(func() {
		filter(done, t.PacketCh(), gated.packets, func(p *memberlist.Packet) bool { return admits(p.From) }, func(*memberlist.Packet) {})
	})
	filters.Go(func() {
		filter(done, t.StreamCh(), gated.streams, func(c net.Conn) bool { return admits(c.RemoteAddr()) }, func(c net.Conn) { c.Close() })
	})
	gated.stop = sync.OnceFunc(func() {
		close(done)
		filters.Wait()
	})
	return gated
}

// filter copies the admitted items of a channel to another until done is closed, and discards the others.
func filter[T any](done <-chan struct{}, from <-chan T, to chan<- T, admits func(T) bool, discard func(T)) {
	for {
		select {
		case <-done:
			return
		case item := <-from:
			if !admits(item) {
				discard(item)
				continue
			}
			select {
			case to <- item:
			case <-done:
				discard(item)
			}
		}
	}
}

func (t *gatedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *gatedTransport) StreamCh() <-chan net.Conn           { return t.streams }

// Shutdown closes the sockets first, because their readers wait until the filters have taken their last item.
func (t *gatedTransport) Shutdown() error {
	defer t.stop()
	return t.transport.Shutdown()
}
