package cli

import (
	"io"
	"strings"

	"github.com/spf13/pflag"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/systemd"
)

// source holds the origin of a command's configuration: either a file or flags.
type source struct {
	file  string
	flags config.Flags
}

// register adds the flags, which are equivalent to a configuration file with one set of listeners,
// one route and one pool.
func (s *source) register(fs *pflag.FlagSet) {
	fs.StringVarP(&s.file, "config", "c", "", "configuration file, instead of the flags below")
	fs.Var((*listFlag)(&s.flags.Listen), "listen", "address to listen on, e.g. :8080 or unix:/run/roost.sock; repeatable (default :8080)")
	fs.Var((*listFlag)(&s.flags.Nodes), "nodes", "nodes, separated by commas: host:port, [v6]:port or unix:/path, each optionally NAME=ADDRESS*WEIGHT, or a source such as dns:api.internal:80; repeatable")
	fs.IntVar(&s.flags.Homes, "homes", 0, "number of homes (preferred nodes) per key, used in order as its load grows (default 3)")
	fs.StringVar(&s.flags.MaxNodes, "max-nodes", "", "most nodes that one key uses, however hot it is, or off (default off)")
	fs.StringVar(&s.flags.Placement, "placement", "", "balanced, or by_name, with which balancers that list the same nodes agree without a cluster (default balanced)")
	fs.StringVar(&s.flags.Key, "key", "", "affinity key; requests with the same key go to the same nodes: path, path[N], host, method, header:NAME, query:NAME, cookie:NAME, jwt:CLAIM, client_ip, sni, none, or a template such as '{header:X-Org}/{path[0]}' (default path)")
	fs.StringVar(&s.flags.OnMissing, "on-missing-key", "", "how to handle a request without a key: balance, reject, client_ip or set_cookie (default balance)")
	fs.StringVar(&s.flags.Keeps, "keeps", "", "what nodes keep for a key, which decides when it may move: cache, sessions, conversations or rooms (default: cache for a path or host, sessions for a cookie; required with other keys)")
	fs.StringVar(&s.flags.Health, "health", "", "health check of nodes: a path such as /healthz, tcp, mqtt, or none (default tcp)")
	fs.BoolVar(&s.flags.TCP, "tcp", false, "proxy TCP connections instead of HTTP; keys are sni, client_ip, bytes[0:8] and the like")
	fs.StringVar(&s.flags.Protocol, "protocol", "", "protocol to nodes: auto (HTTP/1.1, gRPC by HTTP/2), http1 or h2c (default auto)")
	fs.StringVar(&s.flags.TLSCert, "tls-cert", "", "certificate chain (PEM) of the listeners; with --tls-key")
	fs.StringVar(&s.flags.TLSKey, "tls-key", "", "private key (PEM) of the listeners")
	fs.StringVar(&s.flags.ACME, "acme", "", "obtain and renew the listeners' certificates, and accept the authority's terms: the account's e-mail address, or true; --listen then defaults to :443")
	fs.Var((*listFlag)(&s.flags.ACMENames), "acme-names", "host names for --acme, separated by commas; repeatable")
	fs.StringVar(&s.flags.ACMEDirectory, "acme-directory", "", "authority for --acme: its URL, or staging (default Let's Encrypt)")
	fs.StringVar(&s.flags.ACMECA, "acme-ca", "", "CA certificates (PEM) that verify a private --acme-directory (default the system's)")
	fs.StringVar(&s.flags.ACMEBalancerKey, "acme-balancer-key", "", "file from 'roost keygen' with which balancers share certificates; agents must not have it (default the secret in a shared --store)")
	fs.StringVar(&s.flags.State, "state", "", "directory for persistent state, or off (default $STATE_DIRECTORY, /var/lib/roost for root, else ~/.local/state/roost)")
	fs.StringVar(&s.flags.Store, "store", "", "store of changes made through the API: sqlite, memory, the path of a database, or the URL of one that balancers share: postgres://, mysql:// or etcd:// (default sqlite)")
	fs.Var((*listFlag)(&s.flags.Join), "join", "another balancer, host[:port], to form a cluster with, or file:PATH, srv:NAME, exec:COMMAND or s3://BUCKET/OBJECT that lists balancers; repeatable; one is enough")
	fs.StringVar(&s.flags.Gossip, "gossip", "", "address at which other balancers reach this one, or off (default :7946 with --join or a shared --store, else off)")
	fs.StringVar(&s.flags.Member, "member", "", "this balancer's name in the cluster (default the host name)")
	fs.StringVar(&s.flags.GossipKey, "gossip-key", "", "file with the key that balancers share, made by 'roost keygen' (default $ROOST_GOSSIP_KEY, or the secret in a shared --store)")
	fs.IntVar(&s.flags.Loops, "loops", 0, "number of event loops (default one per CPU available to the process)")
	fs.StringVar(&s.flags.Admin, "admin", "", "admin listener, on loopback unless --admin-cleartext is given, or off (default 127.0.0.1:7070)")
	fs.BoolVar(&s.flags.AdminCleartext, "admin-cleartext", false, "allow --admin on any address without TLS; for a container whose port is published on 127.0.0.1")
	fs.StringVar(&s.flags.Socket, "admin-socket", "", "unix socket for the command line, or off (default $ROOST_SOCKET, or roost.sock in $RUNTIME_DIRECTORY or the state directory)")
	fs.StringVar(&s.flags.Access, "access-log", "", "access log: off, stdout or a file (default off)")
	fs.StringVar(&s.flags.Tracing, "tracing", "", "export traces: the URL of an OTLP/HTTP collector, on to use the OTEL_ variables, or off (default off)")
	fs.StringVar(&s.flags.LogLevel, "log-level", "", "debug, info, warn or error (default info)")
	fs.StringVar(&s.flags.LogFormat, "log-format", "", "text or json (default text)")
}

// takeFile accepts the configuration file as an argument, in place of -c. args has at most one element.
func (s *source) takeFile(args []string) (err error) {
	s.file, err = namedFile(s.file, args)
	return err
}

// load reads the configuration and prints its diagnostics. If they include errors, the returned
// failure has no message of its own.
func (s *source) load(fs *pflag.FlagSet, stderr io.Writer) (*core.Config, error) {
	if s.file != "" {
		var clash []string
		mine := pflag.NewFlagSet("", pflag.ContinueOnError)
		new(source).register(mine)
		mine.VisitAll(func(f *pflag.Flag) {
			if f.Name != "config" && fs.Changed(f.Name) {
				clash = append(clash, "--"+f.Name)
			}
		})
		if len(clash) > 0 {
			return nil, usage("%s cannot be used with a configuration file: put all settings in the file", strings.Join(clash, ", "))
		}
	} else {
		if !fs.Changed("nodes") {
			return nil, usage("give --nodes host:port,... or a configuration file with -c")
		}
		s.flags.HomesSet = fs.Changed("homes")
	}
	cfg, diags, err := s.read(nil)
	if err != nil {
		return nil, &failure{code: exitUsage, err: err}
	}
	for i := range diags {
		diags[i].Message += systemd.SandboxHint(diags[i].Message)
	}
	diags.Text(stderr)
	if diags.Failed() {
		return nil, &failure{code: exitFail}
	}
	return cfg, nil
}

// read builds the configuration from the file or the flags, and the files that they name.
func (s *source) read(filter config.Filter) (*core.Config, config.Diagnostics, error) {
	if s.file != "" {
		return config.LoadFiltered(s.file, filter)
	}
	cfg, diags := config.FromFlags(s.flags)
	return cfg, diags, nil
}
