package config

import (
	"fmt"
	"path/filepath"

	"roost/internal/core"
)

// configDraft holds a decoded configuration before names are resolved and its parts are
// cross-checked.
type configDraft struct {
	at        value // the root of the document
	routesAt  value
	cfg       core.Config
	listeners []*listenerDraft
	routes    []*routeDraft
	pools     []*poolDraft
	services  []*serviceDraft
	announced []*announceDraft
	renders   []*renderDraft
	tls       core.TLS
	tlsAt     value

	stateAt value
	gossip  gossipDraft
	admin   adminDraft
}

const (
	// maxListeners limits the listening sockets. More would only share the same connections.
	maxListeners = 256
	// maxRoutes limits the number of per-route metrics, and the cost of a request if many routes share
	// its host and path.
	maxRoutes = 10_000
	// maxHosts limits the hosts of a route. It is more than fit in a file.
	maxHosts = 1_000_000
	// maxPools limits the number of tables. The manifest that names them must fit in a store.
	// With gossip, a balancer's pools and nodes must also fit in 4 MiB: about 9,500 pools of two nodes.
	maxPools = 10_000
	// maxLoops keeps a typo from creating thousands of event loops. Each has a thread, and a socket
	// per listener.
	maxLoops = 256
	// maxList limits lists that are short in practice, such as methods and files.
	maxList = 1000
)

// root declares the top-level settings.
func (d *decoder) root(v value) *configDraft {
	f := &configDraft{at: v}
	var version string
	d.section(v,
		choice(d, "version", "1", []string{"1"}, []string{"1"}, &version, "The format of the file. If a later format reads files differently, it will have a higher number, so that no file is misread."),
		d.named("cluster", "roost", &f.cfg.Cluster, "The name of the cluster. It seeds the hash that places keys, except in pools that place by name or keep data. The name alone does not make balancers agree: without `gossip` or a shared `store`, they can differ on most keys once nodes have changed. Anyone who knows the name can find keys that share a node, so choose a secret name if clients may be hostile."),
		f.renderSetting(d),
		setting{name: "listeners", kind: "listeners by name", nested: true, read: func(v value) { f.readListeners(d, v) },
			doc: "Where traffic comes in. The default is one listener, `web`, on `:8080`."},
		setting{name: "routes", kind: "list of routes", nested: true, read: func(v value) { f.readRoutes(d, v) },
			doc: "Rules that select a request's pool and define its key. The first route that matches wins. With a single pool you can leave routes out: the key is then the whole path, on every listener."},
		setting{name: "services", kind: "services by name", nested: true, read: func(v value) { f.readServices(d, v) },
			doc: "Programs on this machine that Roost starts with their first connection, and stops when they are idle. They accept connections themselves. This needs Linux."},
		setting{name: "announced", kind: "list of rules", nested: true, read: func(v value) { f.readAnnounced(d, v) },
			doc: "The domains that agents may announce; see [Announced services](../guide/node-sources.md#announced-services). Each announced service gets a route and a pool. Without rules none is served. The routes in the file are matched first, then announced domains, then announced wildcards, and last the catch-all routes at the end of the file."},
		setting{name: "pools", kind: "pools by name", nested: true, read: func(v value) { f.readPools(d, v) },
			doc: "The nodes that requests go to. A pool is a set of nodes that share one table and one policy."},
		setting{name: "state", kind: "directory, or off", nested: true, read: func(v value) { f.readState(d, v) },
			doc: "The directory for data that must survive a restart: the database, the admin token, and the socket for operators. The default is the state directory that systemd made (`$STATE_DIRECTORY`); without one, `/var/lib/roost` for root, and `$XDG_STATE_HOME/roost` or `~/.local/state/roost` for other users. `off` keeps nothing."},
		setting{name: "store", kind: "sqlite, memory, the path of a database, or a URL", words: []string{"sqlite", "memory"}, nested: true, read: func(v value) { f.readStore(d, v) },
			doc: "Where Roost stores the last tables and the changes made through the API, such as nodes, weights and pins. `sqlite` is the file `roost.db` in `state`, and the default. `memory` forgets everything when the process ends; it is the default with `state: off`. Balancers can share a database: `postgres://user:password@host/database`, `mysql://...` or `etcd://host:2379`. They then find each other through it, and it decides which one leads. Each cluster needs its own database, or its own prefix in etcd (`etcd://host/prefix`). A URL may name several hosts, separated by commas, and Roost uses the one that accepts writes. The password is never shown, and needs no escaping, except that a `%` before two hexadecimal digits is written `%25`."},
		setting{name: "gossip", kind: "off, or a block of settings", nested: true, read: func(v value) { f.gossip.read(d, v, &f.cfg) },
			doc: "How this balancer forms a cluster with others. All of them route alike, so clients can use any, and any may fail. Without this block a balancer is alone, unless it shares its `store` with others. A change takes effect at the next start or `roost upgrade`; `roost join` and `roost keyring` work at once."},
		d.count("loops", "0", 0, maxLoops, &f.cfg.Loops, "The number of event loops. Each is a thread that handles its share of the connections. `0` makes one for each CPU that the process may use, by its affinity and its container's quota. A change takes effect at the next start or `roost upgrade`."),
		setting{name: "watch", kind: toggleKind, def: "true", readPlain: func(v value) {
			on, _ := d.boolean(v)
			f.cfg.Unwatched = !on
		}, doc: "Applies changes to this file, and to files that it names, without a reload; see [Changing files](../guide/configuration.md#changing-files). With `false` they wait for `roost reload` or SIGHUP, and so do the certificate files of Roost's listeners and the users of basic auth."},
		setting{name: "admin", kind: "off, or a block of settings", nested: true, read: func(v value) { f.admin.read(d, v, &f.cfg) },
			doc: "Access for operators and their programs: health, readiness, metrics, and the API that the command line uses. `off` disables both the listener and the socket."},
		setting{name: "log", kind: "a block of settings", nested: true, read: func(v value) { f.readLog(d, v) },
			doc: "What is logged, and where. Messages for operators go to stderr."},
		setting{name: "tracing", kind: "off, on, a URL, or a block of settings", nested: true, read: func(v value) { d.readTracing(v, &f.cfg.Tracing) },
			doc: "Sends spans of HTTP requests to an OpenTelemetry collector; see [Traces](../guide/operating.md#traces). Off by default. Settings that you leave out, or all of them with `on`, come from the `OTEL_` environment variables. `OTEL_SDK_DISABLED` and `OTEL_TRACES_EXPORTER=none` turn tracing off. The variables alone never turn it on, because platforms set them for all processes."},
		setting{name: "tls", kind: "a block of settings", nested: true, read: func(v value) { f.readSharedTLS(d, v) },
			doc: "Certificates for the listeners that have `tls: true`."},
	)
	return f
}

func (f *configDraft) readSharedTLS(d *decoder, v value) {
	f.tlsAt = v
	if d.collect == nil && v.written() && isNull(v.n) {
		d.fail(v, CodeMissing, "add acme or certificates, and write tls: true in a listener; or leave tls out", "tls has no value")
	}
	d.readTLS(v, &f.tls)
}

func (f *configDraft) readLog(d *decoder, v value) {
	d.section(v,
		choice(d, "level", "info", []string{"debug", "info", "warn", "error"}, []string{"debug", "info", "warn", "error"}, &f.cfg.Log.Level,
			"The lowest level that is logged. `info` writes one line for each change of state, and none for each request."),
		choice(d, "format", "text", []string{"text", "json"}, []string{"text", "json"}, &f.cfg.Log.Format, "`text` is for people, `json` for programs."),
		setting{name: "access", kind: "off, stdout, or a file", words: []string{off, "stdout"}, def: off, read: func(v value) { f.readAccess(d, v) },
			doc: "The access log: one JSON line for each request. Off by default, because at high rates it is most of what Roost writes."},
	)
}

func (f *configDraft) readAccess(d *decoder, v value) {
	text, ok := d.text(v)
	if !ok {
		return
	}
	switch text {
	case off, "stdout":
		f.cfg.Log.Access = text
		return
	case "stderr", "-":
		d.fail(v, CodeValue, fmt.Sprintf("write stdout, /dev/stderr, or ./%s for a file of that name", text), "%s is not a file", quoted(text))
		return
	}
	d.advise(v, CodeValue, accessLogAdvice(text))
	file := d.fileName(v)
	if file == "" {
		return
	}
	if info, err := d.stat(filepath.Dir(file)); err != nil {
		d.fail(v, CodeFile, "", "the access log cannot be written: %v", err)
	} else if !info.IsDir() {
		d.fail(v, CodeFile, "", "the access log cannot be written: %s is not a directory", filepath.Dir(file))
	} else if info, err := d.stat(file); err == nil && info.IsDir() {
		d.fail(v, CodeFile, "write a file in it", "the access log cannot be written: %s is a directory", file)
	}
	f.cfg.Log.Access = file
}
