package config

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/plan/announcements"
	"roost/internal/traffic/route"
)

// AgentService is a service in an agent's configuration. The agent starts it if it has a Command,
// and announces it if it has Domains.
type AgentService struct {
	core.Service
	Domains  []string // sorted
	Protocol string
	Key      string
	Address  netip.AddrPort // address for balancers; the IP defaults to the agent's
	Weight   uint32
	Token    core.Secret
	Health   core.HealthSettings
}

// Sleeps reports whether the program may be frozen or stopped when idle, in which case a health
// check would wake it.
func (s *AgentService) Sleeps() bool { return s.Command != nil && s.Min == 0 }

func serviceProtocols() []string { return []string{"http", "h2c", "tcp"} }

// LoadServices reads an agent's services file. It returns no services if the file has an error.
// tokens lists the files that the services refer to.
func LoadServices(path string) (_ []AgentService, tokens []string, _ Diagnostics) {
	text, err := readSmall(path)
	if err != nil {
		return nil, nil, Diagnostics{{Severity: Error, Code: CodeFile, File: path, Message: fmt.Sprintf("the file cannot be read: %v", err)}}
	}
	return parseServices(path, text, realSystem(filepath.Dir(path)))
}

func parseServices(name string, text []byte, w system) ([]AgentService, []string, Diagnostics) {
	d := &decoder{system: w, file: name, valuesLeft: maxValues, bytesLeft: maxText, digest: sha256.New()}
	var documents []value
	for _, root := range d.loadAll(text) {
		v := value{n: root}
		// Accept a services section copied from a balancer's file.
		if root.Kind == yaml.MappingNode && len(root.Content) == 2 && sameName("services", root.Content[0].Value) {
			v = d.value(root.Content[1], "services")
		}
		documents = append(documents, v)
	}
	named := d.noteFiles()
	all, found := d.agentServices(documents...)
	return all, *named, found
}

// ServiceFlags is the command-line equivalent of a file with one announced service.
type ServiceFlags struct {
	Name, Port, Health, Protocol, Key, Token string
	Domains                                  []string
}

// ServiceFromFlags builds the YAML document equivalent to f, and decodes it.
func ServiceFromFlags(f ServiceFlags) ([]AgentService, Diagnostics) {
	d := &decoder{system: realSystem(""), valuesLeft: maxValues, bytesLeft: maxText, digest: sha256.New(), flags: map[*yaml.Node]flagOrigin{}}
	d.env = nil // the shell has already expanded variables
	flag := func(name, text string) *yaml.Node {
		if text == "" {
			return nil
		}
		n := textNode(text)
		d.flags[n] = flagOrigin{name, true}
		return n
	}
	domains := listNode(splitFlagLists(f.Domains))
	for _, n := range domains.Content {
		d.flags[n] = flagOrigin{"--domains", true}
		if host, err := route.ParseHost(n.Value); err == nil && f.Name == "" {
			f.Name = serviceName(Flags{Command: []string{host}})
		}
	}
	service := blockNode("domains", domains, "port", flag("--port", f.Port), "protocol", flag("--protocol", f.Protocol), "key", flag("--key", f.Key),
		"token", flag("--token", f.Token), "health", blockNode("probe", flag("--health", f.Health)))
	d.flags[service] = flagOrigin{name: "--port"}
	d.flags[domains] = flagOrigin{name: "--domains"}
	return d.agentServices(value{n: &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{flag("--name", cmp.Or(f.Name, "service")), service}}})
}

// AgentState returns the default directory for data written by an agent's programs, or "" if there
// is none.
func AgentState() string {
	if dir := realSystem("").state; dir != "" {
		return dir + "-agent"
	}
	return ""
}

func (d *decoder) agentServices(documents ...value) (all []AgentService, _ Diagnostics) {
	for _, v := range documents {
		v.kind = "services by name, as in shop: { domains: shop.example.com, port: 3000 }"
		d.eachEntry(v, "NAME", announcements.MaxServices, func(key, v value) {
			// The agent itself reports that there are too many services.
			if len(all) > announcements.MaxServices || !d.isName(key, key.n.Value) {
				return
			}
			v.kind = "a block of settings below the name of a service, as in shop: { domains: shop.example.com, port: 3000 }"
			if v.n.Kind != yaml.MappingNode {
				d.wrongKind(v)
				return
			}
			s := d.agentService(v)
			s.ID = core.ServiceID(key.n.Value)
			all = append(all, s)
		})
	}
	if d.found.Failed() {
		all = nil
	}
	return all, d.found.sorted()
}

// agentService declares the settings of an agent's service. 'roost agent --help' describes them.
func (d *decoder) agentService(v value) (s AgentService) {
	var program serviceDraft
	var pool poolDraft
	var key, probe value
	settings := program.settings(d)
	for i := range settings { // command and port are checked below instead
		settings[i].required = false
	}
	protocol := choice(d, "protocol", "http", serviceProtocols(), serviceProtocols(), &s.Protocol, "")
	readProtocol := protocol.reader()
	protocol.read = func(v value) {
		if v.n.Kind == yaml.ScalarNode && strings.EqualFold(v.n.Value, "https") {
			d.fail(v, CodeUnknown, `write http if the program serves plain HTTP and the balancer terminates TLS, or tcp if the program has its own certificate`,
				"https is not a valid protocol between the balancer and the program")
			return
		}
		readProtocol(v)
	}
	d.section(v, append(settings,
		setting{name: "domains", kind: "host or *.host, or a list", read: func(v value) {
			d.eachDomain(v, announcements.MaxDomains, false, func(_ value, domain string) { s.Domains = append(s.Domains, domain) })
		}},
		protocol,
		setting{name: "key", kind: "a key, such as cookie:session", read: func(v value) { s.Key, _ = d.text(v) }}.storeIn(&key),
		setting{name: "address", kind: "IP address, :port, or both", read: func(v value) { s.Address = d.serviceAddress(v) }},
		setting{name: "weight", kind: "number", def: "1", read: func(v value) {
			if text, ok := d.text(v); ok {
				s.Weight, _ = d.weight(v, text)
			}
		}},
		setting{name: "token", kind: "file", read: func(v value) { s.Token = d.token(v) }},
		setting{name: "health", kind: "a block of settings, as in { probe: /healthz }", nested: true, read: func(v value) {
			var at probeValues
			if v.written() && v.n.Kind == yaml.ScalarNode && !isNull(v.n) { // short for { probe: ... }
				block := blockNode("probe", v.n)
				block.Line = v.n.Line
				block.Column = v.n.Column
				v.n = block
			}
			kind, host, expect, version := pool.probeSettings(d, &at)
			d.section(v, kind, host, expect, version, d.duration("timeout", "1s", 10*time.Millisecond, time.Minute, &pool.conf.Health.Timeout, ""))
			pool.checkProbe(d, &at)
			probe = at.probe
		}},
	)...)
	if s.Key != "" {
		(&routeDraft{}).readKeys(d, key, true)
	}
	s.Service = program.conf
	s.Health = pool.conf.Health
	s.Port = cmp.Or(s.Port, s.Address.Port())
	if s.Port == 0 && !d.hasErrorIn(v) && !(d.flags != nil && d.found.Failed()) {
		d.fail(v, CodeMissing, "", `"port" is missing; expected: the port that the program binds`)
	}
	if s.Command == nil && s.Domains == nil && !d.hasErrorIn(v) && !(d.flags != nil && d.found.Failed()) {
		d.fail(v, CodeMissing, "", `it needs "domains" to be announced, "command" to be started, or both`)
	}
	if exact := slices.IndexFunc(s.Domains, func(domain string) bool { return !strings.ContainsAny(domain, "*:") }); exact >= 0 {
		s.Health.Host = cmp.Or(s.Health.Host, s.Domains[exact]) // many frameworks reject other Host values
	}
	s.Domains = slices.Compact(slices.Sorted(slices.Values(s.Domains)))
	s.Address = netip.AddrPortFrom(s.Address.Addr(), cmp.Or(s.Address.Port(), s.Port))
	s.Listeners = []string{fmt.Sprintf(":%d", s.Address.Port())}
	if s.Address.Addr().IsValid() {
		s.Listeners[0] = s.Address.String()
	}
	if s.Protocol == "h2c" {
		s.Health.Protocol = core.ProtocolH2C
	}
	if s.Sleeps() {
		if probe.isExplicit() && s.Health.Kind != core.HealthNone {
			d.warn(probe, CodeConflict, "write instances: 1 for a program that always runs", "the service gets no health checks, because they would keep it awake")
		}
		s.Health.Kind = core.HealthNone
	}
	return s
}

// serviceAddress reads a service's address. An omitted IP address or port stays zero.
func (d *decoder) serviceAddress(v value) netip.AddrPort {
	text, ok := d.text(v)
	if !ok {
		return netip.AddrPort{}
	}
	if ip, err := netip.ParseAddr(strings.Trim(text, spaces+"[]")); err == nil {
		text = netip.AddrPortFrom(ip, 0).String()
	} else if _, _, isPort := wholeNumber(text); !isPort && !strings.Contains(text, ":") {
		text += ":0"
	}
	a, ok := d.address(v, text, forListening)
	switch {
	case !ok:
	case a.isWildcard():
		a.ip = netip.Addr{}
	case !a.ip.IsValid():
		d.fail(v, CodeValue, "write for example 10.0.0.14, or leave it out to use the agent's address", "balancers accept only IP addresses from agents")
	case core.Forbidden(a.ip):
		d.fail(v, CodeForbidden, "", "%s is a link-local or metadata address, which could expose credentials", a.ip)
	}
	return netip.AddrPortFrom(a.ip, uint16(a.port))
}
