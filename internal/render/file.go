package render

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math"
	"regexp"
	"slices"

	"roost/internal/core"
)

// MarkHost is the host for which nginx and HAProxy respond with the mark (a checksum) of their
// loaded configuration. A reload is just a signal, so there is no other way to tell whether they
// loaded a file.
const MarkHost = "roost.invalid"

// markPlaceholder is the placeholder for the mark until it is computed. No rendered value can
// contain it: names have no angle brackets, and texts are escaped.
const markPlaceholder = "<mark>"

// File renders the file that Roost keeps up to date for the program r.
func File(r *core.Render, cfg *core.Config, m Machine) (*Output, error) {
	own := *cfg
	own.Listeners = slices.DeleteFunc(slices.Clone(cfg.Listeners), func(l core.Listener) bool { return !slices.Contains(r.Listeners, l.Name) })
	switch {
	case r.TemplateFile != "":
		return fromTemplate(r, &own, m)
	case r.Name == core.Nginx:
		out, err := writeNginx(&own, m, true)
		if err != nil {
			return nil, err
		}
		out.setMark(out.Text, m.TLSVersion)
		return out, nil
	}
	out, frame, err := writeHAProxy(&own, m, true)
	if err != nil {
		return nil, err
	}
	if r.Socket == "" {
		frame = out.Text
	}
	out.setMark(frame, m.TLSVersion)
	out.Text = m.withLastAddresses(out.Text)
	return out, nil
}

// setMark computes the mark from the non-comment lines of text and from Machine.TLSVersion, and
// substitutes it into o.Text.
func (o *Output) setMark(text []byte, tlsVersion string) {
	sum := sha256.New()
	sum.Write([]byte(tlsVersion))
	for line := range bytes.Lines(text) {
		if !bytes.HasPrefix(bytes.TrimLeft(line, "\t"), []byte("#")) {
			sum.Write(line)
		}
	}
	o.Mark = fmt.Sprintf("roost-%x", sum.Sum(nil)[:8])
	o.Text = bytes.ReplaceAll(o.Text, []byte(markPlaceholder), []byte(o.Mark))
}

// addListener records a rendered listener, and reports whether it is the one that serves the mark.
func (o *Output) addListener(l *core.Listener) bool {
	o.Addresses = append(o.Addresses, l.Address)
	if o.MarkAt != nil || l.Settings.ProxyProtocol || (l.TLS != nil && l.TLS.ClientAuth == core.ClientAuthRequired) {
		return false
	}
	o.MarkAt = l
	return true
}

var serverLine = regexp.MustCompile(`(?m)^([^#\n]*[;{])?\s*(server\s+[^\s{]|proxy_pass\s)`)

// HasServers reports whether a configuration file, not necessarily written by Roost, proxies to any
// server. For an unknown format, any non-empty text counts.
func HasServers(r *core.Render, text []byte) bool {
	if r.Name == core.Nginx || r.Name == core.HAProxy {
		return serverLine.Match(text)
	}
	return len(bytes.TrimSpace(text)) > 0
}

// WithNodes returns a copy of cfg with a running balancer's current nodes, from all sources.
func WithNodes(cfg *core.Config, pools []core.PoolStatus) *core.Config {
	nodes := map[core.PoolID][]core.Node{}
	for i := range pools {
		for _, n := range pools[i].Nodes {
			node := core.Node{ID: n.ID, Addr: n.Address, Ports: portNumbers(n.Ports), Weight: uint32(math.Round(n.Weight * core.WeightOne))}
			switch n.AdminState {
			case core.AdminDraining.String():
				node.Holds = []core.Hold{{Kind: core.Draining}}
			case core.AdminDown.String():
				node.Holds = []core.Hold{{Kind: core.Down}}
			}
			nodes[pools[i].ID] = append(nodes[pools[i].ID], node)
		}
	}
	with := *cfg
	with.Pools = slices.Clone(cfg.Pools)
	for i := range with.Pools {
		if p := &with.Pools[i]; p.Service == "" {
			p.Intent.Nodes = nodes[p.ID]
			p.Sources = nil
		}
	}
	return &with
}

// TakeDownDead sets the admin state of unhealthy nodes to down, because nginx has no health checks
// and HAProxy loses its results on each reload. If all nodes of a pool are unhealthy, they are kept
// and tried anyway, as in Roost. The exception is nodes with host names: one unresolvable name
// makes nginx reject the whole file. So is a node that declines its check while another fails in some other way,
// because it may be a standby. With health.must_pass, only the nodes that have passed are kept.
//
// program is the name of the file's format. HAProxy checks nodes itself, and forgets the sessions of a node that is left out. Its
// file therefore has an unhealthy node for as long as that keeps its sessions.
func TakeDownDead(pools []core.PoolStatus, program string) {
	for i := range pools {
		for j := range pools[i].Nodes {
			n := &pools[i].Nodes[j]
			staysForSessions := program == core.HAProxy && n.KeepsSessions && !n.Declines
			if isLeftOut(&pools[i], n) && !staysForSessions {
				n.AdminState = core.AdminDown.String()
			}
		}
	}
}

func isLeftOut(p *core.PoolStatus, n *core.NodeStatus) bool {
	if n.Health != core.Unhealthy.String() {
		return p.MustPass && n.Health == core.Checking.String()
	}
	e, _ := parseEndpoint(n.Address)
	hasHostName := e.path == "" && !e.addrPort().IsValid()
	return p.MustPass || !p.Panic || hasHostName || (n.Declines && slices.ContainsFunc(p.Nodes, mayTakeWrites))
}

func mayTakeWrites(n core.NodeStatus) bool {
	return !n.Declines && n.Phase == core.PhaseFailed.String()
}
