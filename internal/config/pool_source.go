package config

import (
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/core/sourcekind"
)

// maxSources limits the node sources of a pool, because each is queried separately.
const maxSources = 64

// readAgents reports whether an entry of nodes is the word that admits the nodes of agents.
func (p *poolDraft) readAgents(v value, text string) bool {
	if !isOneOf(strings.Trim(text, spaces), "agents") {
		return false
	}
	p.listsAgents = true
	v.setEffective("agents")
	return true
}

// readSource reads an entry of nodes that names a node source. It reports whether text is a node
// source, valid or not.
func (p *poolDraft) readSource(d *decoder, v value, text string) bool {
	v = v.atOffset(len(text) - len(strings.TrimLeft(text, spaces)))
	text = strings.Trim(text, spaces)
	scheme, rest, ok := cutSource(text)
	if !ok {
		return false
	}
	kind, ok := sourcekind.Lookup(lowerASCII(scheme))
	if !ok {
		return d.suggestSource(v, scheme, rest)
	}
	if !d.checkLookalikes(v, text) {
		return true
	}
	s := core.NodeSource{Scheme: kind.Scheme}
	off := len(scheme) + 1
	fix := ""
	why := ""
	if len(kind.QueryKeys) > 0 {
		var query string
		rest, query, _ = strings.Cut(rest, "?")
		s.Query, fix, why = sourceQuery(kind.QueryKeys, query)
		if why != "" {
			d.fail(v.atOffset(v.off+off+len(rest)+1), CodeValue, fix, "%s", why)
			return true
		}
	}
	fix = fmt.Sprintf("write for example %q", kind.Example)
	switch s.Scheme {
	case "dns":
		s.Name, s.Port, _ = strings.Cut(rest, ":")
		s.Name = lowerASCII(s.Name)
		at, problem := hostnameProblem(s.Name)
		switch {
		case s.Name == "":
			why = "the name is missing"
		case problem != "":
			off = off + at
			why = fmt.Sprintf("%s can't be looked up: %s", quoted(s.Name), problem)
		case s.Port == "":
			fix = fmt.Sprintf("write for example %q", clip(text)+":8080")
			why = "a dns: source needs a port, because address records have none"
		case !isPort(s.Port):
			off = off + len(s.Name) + 1
			fix = ""
			why = fmt.Sprintf("%s is not a valid port (1 to 65535)", quoted(s.Port))
		}
	case "srv":
		name, port, _ := strings.Cut(rest, ":")
		s.Name = lowerASCII(name)
		at, problem := hostnameProblem(s.Name)
		switch {
		case s.Name == "":
			why = "the name is missing"
		case port != "":
			off = off + len(name)
			fix = fmt.Sprintf("write %q, or dns: for a name without SRV records", clip("srv:"+name))
			why = "an srv: source takes no port, because SRV records include one"
		case problem != "":
			off = off + at
			why = fmt.Sprintf("%s can't be looked up: %s", quoted(s.Name), problem)
		}
	case "docker":
		s.Name = rest
		if j := strings.LastIndexByte(rest, ':'); j >= 0 && isPort(rest[j+1:]) {
			s.Name = rest[:j]
			s.Port = rest[j+1:]
		}
		if label, _, _ := strings.Cut(s.Name, "="); label == "" || strings.ContainsAny(s.Name, spaces) {
			why = "the label that selects the containers is missing"
		}
	case "consul":
		s.Name = rest
		if s.Name == "" || strings.ContainsAny(s.Name, "/: ") {
			why = fmt.Sprintf("%s is not the name of a service", quoted(s.Name))
		}
	case "kubernetes":
		var service string
		service, s.Port, _ = strings.Cut(rest, ":")
		s.Name = service
		for part := range strings.SplitSeq(service, "/") {
			if at, problem := hostnameProblem(part); part == "" || problem != "" || strings.Count(service, "/") > 1 {
				off = off + at
				why = fmt.Sprintf("%s is not a service, as in NAMESPACE/SERVICE", quoted(service))
			}
		}
		if strings.ContainsAny(s.Port, ":/ ") || strings.HasSuffix(rest, ":") {
			off = off + len(service) + 1
			why = fmt.Sprintf("%s is neither the name nor the number of a port", quoted(s.Port))
		}
	}
	switch {
	case why != "":
		d.fail(v.atOffset(v.off+off), CodeValue, fix, "%s", why)
	case slices.Contains(p.conf.Sources, s):
		d.fail(v, CodeDuplicate, "", "source %s appears twice", s)
	case len(p.conf.Sources) == maxSources:
		d.fail(v, CodeTooMany, "", "a pool can have at most %d sources", maxSources)
	default:
		p.conf.Sources = append(p.conf.Sources, s)
		v.setEffective(s.String())
	}
	return true
}

// suggestSource reports an error and returns true if an unknown scheme is a misspelling or a
// synonym of a known one.
func (d *decoder) suggestSource(v value, scheme, rest string) bool {
	var schemes []string
	var meant string
	for kind := range sourcekind.All() {
		schemes = append(schemes, kind.Scheme)
		if slices.Contains(kind.Synonyms, lowerASCII(scheme)) {
			meant = kind.Scheme
		}
	}
	if meant == "" {
		meant = nearest(scheme, schemes)
	}
	if meant == "" {
		return false
	}
	d.fail(v, CodeUnknown, fmt.Sprintf("write %q", clip(meant+":"+rest)), "%s is not a source of nodes; choose from %s", quoted(scheme), strings.Join(schemes, ", "))
	return true
}

// cutSource splits a possible node source into its scheme and the rest. Text that is a valid
// address, such as consul:8500, names a host and is not a source.
func cutSource(text string) (scheme, rest string, ok bool) {
	scheme, rest, ok = strings.Cut(text, ":")
	_, err := netip.ParseAddr(text)
	port, _, _ := strings.Cut(rest, "*") // strip a weight
	port = strings.TrimRight(port, spaces)
	isPort := port != "" && strings.Trim(port, "0123456789") == ""
	return scheme, rest, ok && err != nil && !isPort && !strings.HasPrefix(rest, "//")
}

// refuseSource reports whether the address in a node's block is a node source, and adds an error if
// so. Sources cannot have other settings.
func (d *decoder) refuseSource(v value, text string) bool {
	scheme, _, ok := cutSource(text)
	if ok {
		_, ok = sourcekind.Lookup(scheme)
	}
	if ok {
		d.fail(v, CodeValue, fmt.Sprintf("write %q in the list, without a block", clip(text)), "this is a discovery source, not a node address")
	}
	return ok
}

// sourceQuery parses the query string of a node source.
func sourceQuery(known []string, query string) (canonical, fix, why string) {
	asked, err := url.ParseQuery(query)
	if err != nil {
		return "", "", fmt.Sprintf("%s can't be read: %v", quoted(query), err)
	}
	for _, key := range slices.Sorted(maps.Keys(asked)) {
		if !slices.Contains(known, key) {
			return "", didYouMean(key, known), fmt.Sprintf("unknown option %s; valid options: %s", quoted(key), strings.Join(known, ", "))
		}
	}
	if server := asked.Get("server"); server != "" {
		at, err := netip.ParseAddrPort(server)
		if ip, ipErr := netip.ParseAddr(server); ipErr == nil {
			at = netip.AddrPortFrom(ip, 53)
			err = nil
		}
		if err != nil || at.Port() == 0 {
			return "", `write for example "?server=127.0.0.1:8600"`, fmt.Sprintf("%s is not the IP address of a DNS server", quoted(server))
		}
		return "server=" + at.String(), "", ""
	}
	return asked.Encode(), "", ""
}

func isPort(text string) bool {
	n, err := strconv.ParseUint(text, 10, 16)
	return err == nil && n > 0 && text[0] != '+'
}
