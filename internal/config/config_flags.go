package config

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// Flags is the command-line equivalent of a configuration with one route and one pool. A zero field
// means that the flag was not given.
type Flags struct {
	Listen    []string // --listen: one entry per use, each a comma-separated list of addresses
	TCP       bool     // --tcp: listeners forward raw TCP
	Nodes     []string // --nodes: like Listen, but of [NAME=]ADDRESS[*WEIGHT]
	Homes     int      // --homes
	HomesSet  bool     // --homes was given, so 0 is an error, not the default
	MaxNodes  string   // --max-nodes: a number or off
	Placement string   // --placement: balanced or by_name
	Key       string   // --key: as in a file
	OnMissing string   // --on-missing-key: balance, reject, client_ip or set_cookie
	Keeps     string   // --keeps: cache, sessions, conversations or rooms
	Health    string   // --health: a path, tcp, mqtt or none
	Protocol  string   // --protocol: auto, http1 or h2c
	TLSCert   string   // --tls-cert and --tls-key: apply to all listeners
	TLSKey    string
	State     string   // --state: a directory or off
	Store     string   // --store: sqlite, memory, a file or a URL
	Gossip    string   // --gossip: an address or off
	Member    string   // --member: a name
	Advertise string   // --advertise: an IP address, with or without port
	Join      []string // --join: a list, like Listen
	GossipKey string   // --gossip-key: a file
	Loops     int      // --loops
	Admin     string   // --admin: an address or off
	Socket    string   // --admin-socket: a file or off
	Access    string   // --access-log: off, stdout or a file
	LogLevel  string   // --log-level
	LogFormat string   // --log-format
	Tracing   string   // --tracing: off, on or a URL

	AdminCleartext bool // --admin-cleartext

	ACME            string   // --acme: an e-mail address, or true; applies to all listeners
	ACMENames       []string // --acme-names: a list, like Listen
	ACMEDirectory   string   // --acme-directory: a URL or staging
	ACMECA          string   // --acme-ca: a file
	ACMEBalancerKey string   // --acme-balancer-key: a file

	// Command holds the arguments after --: a program that replaces the pool. If it is set, the
	// fields below apply, and Nodes and the other pool flags do not.
	Command []string
	Name    string   // --name: name of the service; defaults to the program's
	Port    string   // --port
	Dir     string   // --dir
	User    string   // --user
	Env     []string // --env: NAME=value entries added to our own environment
	Freeze  string   // --freeze: a duration or off
	Stop    string   // --stop: a duration or off

	Instances    string // --instances: a number or a range
	StopTimeout  string // --stop-timeout
	ReadyHTTP    string // --ready-http
	ReadyCommand string // --ready-command
	ReadyDelay   string // --ready-delay
}

// flagOrigin identifies the flag from which a YAML node was built.
type flagOrigin struct {
	name  string
	typed bool // the node is the flag's argument, not enclosing structure
}

// FromFlags builds a configuration from flags. It builds the equivalent YAML document and decodes
// that, so flags and files have the same meaning and validation. Diagnostics name the flag and
// point into its value.
func FromFlags(f Flags) (*core.Config, Diagnostics) {
	w := realSystem("")
	w.env = nil // the shell has already expanded variables
	cfg, found := fromFlags(f, w)
	// A program given on the command line inherits the shell's environment, as it would without
	// Roost.
	if cfg != nil && len(cfg.Services) > 0 {
		s := &cfg.Services[0]
		has := slices.Clone(s.Environment)
		if s.User != "" {
			has = append(has, "HOME=", "USER=", "LOGNAME=") // the supervisor sets these for that user
		}
		s.Environment = append(ownEnvironment(os.Environ(), has), s.Environment...)
		slices.Sort(s.Environment)
	}
	return cfg, found
}

// ownEnvironment returns the variables in all that a program inherits. It omits those meant for
// Roost itself and those already set in has.
func ownEnvironment(all, has []string) []string {
	return slices.DeleteFunc(all, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		same := func(other string) bool { return strings.HasPrefix(other, name+"=") }
		return name == "" || strings.HasPrefix(name, "ROOST_") || strings.HasPrefix(name, "LISTEN_") || name == "NOTIFY_SOCKET" || slices.ContainsFunc(has, same)
	})
}

// serviceName returns the name of the local service, which defaults to the name of its program.
func serviceName(f Flags) string {
	if f.Name != "" || len(f.Command) == 0 {
		return cmp.Or(f.Name, "service")
	}
	name := strings.Map(func(r rune) rune {
		if r < utf8.RuneSelf && (isWordByte(byte(r)) || r == '-' || r == '.') {
			return r
		}
		return '-'
	}, filepath.Base(f.Command[0]))
	name = strings.TrimLeft(name, "-_.")
	return cmp.Or(name[:min(len(name), maxName)], "service")
}

func fromFlags(f Flags, w system) (*core.Config, Diagnostics) {
	d := &decoder{system: w, valuesLeft: maxValues, bytesLeft: maxText, source: core.Source{Kind: "flag"}, digest: sha256.New(), flags: map[*yaml.Node]flagOrigin{}}
	fmt.Fprintf(d.digest, "%#v", f)
	if (f.TLSCert == "") != (f.TLSKey == "") {
		given := "--tls-cert"
		missing := "--tls-key"
		if f.TLSCert == "" {
			given, missing = missing, given
		}
		d.add(Diagnostic{Code: CodeMissing, Path: given, Message: "needs " + missing + " too"})
		f.TLSCert = ""
		f.TLSKey = ""
	}
	d.checkACMEFlags(&f)
	return d.decode(d.document(f))
}

// checkACMEFlags reports flags for automatic certificates that need another flag, and clears f.ACME
// unless it is to be used.
func (d *decoder) checkACMEFlags(f *Flags) {
	switch details := f.ACMEDirectory + f.ACMECA + f.ACMEBalancerKey; {
	case f.ACME == "" && (details != "" || len(f.ACMENames) > 0):
		d.add(Diagnostic{Code: CodeMissing, Path: "--acme", Message: "is missing, and the other --acme flags need it"})
	case isOff(f.ACME):
		f.ACME = ""
	case f.ACME != "" && len(f.ACMENames) == 0:
		d.add(Diagnostic{Code: CodeMissing, Path: "--acme", Message: "needs --acme-names too"})
		f.ACME = ""
	}
}

// document builds the YAML document equivalent to f.
func (d *decoder) document(f Flags) *yaml.Node {
	text := func(name, s string) *yaml.Node {
		n := textNode(s)
		d.flags[n] = flagOrigin{name, true}
		return n
	}
	optional := func(name, s string) *yaml.Node {
		if s == "" {
			return nil
		}
		return text(name, s)
	}
	entry := func(m *yaml.Node, key string, val *yaml.Node) {
		k := textNode(key)
		d.flags[k] = flagOrigin{d.flags[m].name, false}
		m.Content = append(m.Content, k, val)
	}
	block := func(name string, pairs ...any) *yaml.Node {
		m := &yaml.Node{Kind: yaml.MappingNode}
		d.flags[m] = flagOrigin{name, false}
		for i := 0; i < len(pairs); i += 2 {
			if n := pairs[i+1].(*yaml.Node); n != nil {
				entry(m, pairs[i].(string), n)
			}
		}
		return m
	}
	list := func(name string, items ...*yaml.Node) *yaml.Node {
		l := &yaml.Node{Kind: yaml.SequenceNode, Content: items}
		d.flags[l] = flagOrigin{name, false}
		return l
	}

	f.Listen = splitFlagLists(f.Listen)
	f.Nodes = splitFlagLists(f.Nodes)
	f.Join = splitFlagLists(f.Join)
	listeners := block("--listen")
	if len(f.Listen) == 0 {
		f.Listen = []string{":8080"}
		if f.ACME != "" {
			f.Listen = []string{":443"} // authorities validate names at this port
		}
	}
	name := serviceName(f)
	service := func() *yaml.Node {
		if f.Command == nil {
			return nil
		}
		return text("--name", name)
	}
	protocol := func() *yaml.Node {
		if !f.TCP {
			return nil
		}
		return text("--tcp", "tcp")
	}
	for i, address := range f.Listen {
		name := "web"
		if i > 0 {
			name += strconv.Itoa(i + 1)
		}
		entry(listeners, name, block("--listen", "service", service(), "protocol", protocol(), "address", text("--listen", address), "tls", text("--tls-cert", strconv.FormatBool(f.TLSCert != "" || f.ACME != ""))))
	}
	nodes := list("--nodes")
	for _, n := range f.Nodes {
		nodes.Content = append(nodes.Content, text("--nodes", n))
	}
	var homes, loops, certificates *yaml.Node
	if f.Loops != 0 {
		loops = text("--loops", strconv.Itoa(f.Loops))
	}
	if f.HomesSet || f.Homes != 0 {
		homes = text("--homes", strconv.Itoa(f.Homes))
	}
	if f.TLSCert != "" {
		certificates = list("--tls-cert", block("--tls-cert", "cert", text("--tls-cert", f.TLSCert), "key", text("--tls-key", f.TLSKey)))
	}
	var acme *yaml.Node
	if f.ACME != "" {
		names := list("--acme-names")
		email := text("--acme", f.ACME)
		for _, name := range splitFlagLists(f.ACMENames) {
			names.Content = append(names.Content, text("--acme-names", name))
		}
		if isOn(f.ACME) {
			email = nil
		}
		acme = block("--acme", "email", email, "names", names, "directory", optional("--acme-directory", f.ACMEDirectory),
			"ca", optional("--acme-ca", f.ACMECA), "balancer_key", optional("--acme-balancer-key", f.ACMEBalancerKey))
	}
	var seeds *yaml.Node
	if len(f.Join) > 0 {
		seeds = list("--join")
		for _, address := range f.Join {
			seeds.Content = append(seeds.Content, text("--join", address))
		}
	}
	gossip := block("--gossip", "listen", optional("--gossip", f.Gossip), "member", optional("--member", f.Member), "advertise", optional("--advertise", f.Advertise),
		"join", seeds, "key", optional("--gossip-key", f.GossipKey))
	if len(gossip.Content) == 0 {
		gossip = nil // even an empty block would enable gossip
	}
	var adminTLS *yaml.Node
	if f.AdminCleartext {
		adminTLS = text("--admin-cleartext", off)
	}
	routes := (*yaml.Node)(nil)
	pools := (*yaml.Node)(nil)
	services := (*yaml.Node)(nil)
	if f.Command != nil {
		command := list("command")
		environment := list("--env")
		for _, argument := range f.Command {
			command.Content = append(command.Content, text("command", argument))
		}
		for _, v := range f.Env {
			environment.Content = append(environment.Content, text("--env", v))
		}
		services = block("--name")
		entry(services, name, block("--port", "command", command, "port", optional("--port", f.Port), "working_dir", optional("--dir", f.Dir), "user", optional("--user", f.User),
			"environment", environment, "idle", block("--freeze", "freeze", optional("--freeze", f.Freeze), "stop", optional("--stop", f.Stop)),
			"instances", optional("--instances", f.Instances), "stop_timeout", optional("--stop-timeout", f.StopTimeout),
			"ready", block("--ready-http", "http", optional("--ready-http", f.ReadyHTTP), "command", optional("--ready-command", f.ReadyCommand),
				"delay", optional("--ready-delay", f.ReadyDelay))))
	} else {
		routes = list("--key", block("--key", "name", text("", "default"), "key", optional("--key", f.Key), "on_missing_key", optional("--on-missing-key", f.OnMissing)))
		pools = block("--nodes", "default", block("--nodes", "nodes", nodes, "keeps", optional("--keeps", f.Keeps), "homes", homes,
			"max_nodes", optional("--max-nodes", f.MaxNodes), "placement", optional("--placement", f.Placement), "protocol", optional("--protocol", f.Protocol),
			"health", block("--health", "probe", optional("--health", f.Health))))
	}
	return block("",
		"listeners", listeners,
		"routes", routes,
		"pools", pools,
		"services", services,
		"state", optional("--state", f.State),
		"store", optional("--store", f.Store),
		"gossip", gossip,
		"loops", loops,
		"admin", block("--admin", "listen", optional("--admin", f.Admin), "tls", adminTLS, "socket", optional("--admin-socket", f.Socket)),
		"log", block("--log-level", "level", optional("--log-level", f.LogLevel), "format", optional("--log-format", f.LogFormat), "access", optional("--access-log", f.Access)),
		"tracing", optional("--tracing", f.Tracing),
		"tls", block("--tls-cert", "certificates", certificates, "acme", acme),
	)
}
