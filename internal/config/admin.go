package config

import (
	"crypto/tls"
	"net/netip"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// adminDraft holds the admin section before validation.
type adminDraft struct {
	at     value
	listen value
	parsed address
	socket value
	token  value

	metrics       value
	metricsParsed address
}

// read declares the settings of the admin listener and socket. The state setting must be read
// first.
func (a *adminDraft) read(d *decoder, v value, cfg *core.Config) {
	a.at = v
	if v.written() && v.n.Kind == yaml.ScalarNode && !isNull(v.n) {
		if text, ok := d.text(v); ok && text != off {
			d.wrongKind(v)
		}
		return
	}
	conf := &cfg.Admin
	d.section(v,
		setting{name: "listen", kind: "host:port, :port or [v6]:port, or off", def: "127.0.0.1:7070", read: func(v value) { a.readListen(d, v) },
			doc: "The TCP address of the admin API. Every request needs the bearer token, except for `/healthz`, `/readyz` and the web page, to which `roost web` logs you in. The default is loopback, because the token gives full control. Any other address needs `tls`: a certificate, or `off` in a container."},
		setting{name: "tls", kind: "off, or a block of settings", nested: true, read: func(v value) { readAdminTLS(d, v, conf) },
			doc: "The certificate of the admin listener, as in `{ cert: FILE, key: FILE }`. Its files are read again when they change. Without a certificate the listener uses clear text, and must be on loopback. `off` allows clear text on any address, and is meant for a container whose port is published only on the host's loopback. The token is still required, but anyone who can read the traffic can copy it."},
		setting{name: "names", kind: "hosts", read: func(v value) {
			d.oneOrMore(v, maxList, func(v value) { readAdminName(d, v, conf) })
		}, doc: "Names that requests to the admin listener may have in `Host`, besides IP addresses, `localhost` and the host in `listen`. Other names are refused, which protects against DNS rebinding."},
		setting{name: "socket", kind: "file, or off", nested: true, read: func(v value) { a.readSocket(d, v, cfg) },
			doc: "The unix socket for the command line. It needs no token, only the permission to open the file. The default is `$ROOST_SOCKET`, unless its directory is missing or has the database of another balancer. Otherwise it is `roost.sock` in the runtime directory that systemd made (`$RUNTIME_DIRECTORY`), or else in `state`, and with `state: off` there is none."},
		setting{name: "token", kind: "file", nested: true, read: func(v value) { a.readToken(d, v, cfg) },
			doc: "The file with the bearer token. Roost creates it at a start or reload if it does not exist, so removing it and running `roost reload` revokes the token and all web logins. The default is `admin.token` in `state`."},
		d.toggle("open_metrics", "false", &conf.OpenMetrics, "Serve `/metrics` without a token. Off by default, because the names of pools and nodes reveal your infrastructure."),
		setting{name: "metrics_listen", kind: "host:port, :port or [v6]:port, or off", def: off, read: func(v value) { a.readMetricsListen(d, v, conf) },
			doc: "A second TCP address, for Prometheus and the kubelet. It serves only `/metrics`, `/healthz` and `/readyz`, in clear text and without a token, so anyone who can reach it can read the names of pools and nodes."},
		choice(d, "show_keys", "auto", []string{"auto", "all", "none"}, []core.ShowKeys{core.ShowKeysAuto, core.ShowKeysAll, core.ShowKeysNone}, &conf.ShowKeys,
			"Which keys `roost status`, `roost top`, the web page and the access log show in full; the others appear as a short hash. Except with `all`, the log also hides query parameters and captures whose names suggest a credential. `auto` hides keys from cookies, from JWTs and from [values with a sensitive name](codes.md#hashed-values), because they can be credentials. Write `none` if other keys are secret too. `roost keys` and `roost events` always show pinned keys in full."),
	)
	if d.collect == nil && a.parsed.text != "" {
		conf.Address = a.parsed.text
		a.check(d, cfg)
	}
}

func (a *adminDraft) readListen(d *decoder, v value) {
	text, ok := d.text(v)
	if !ok || text == off {
		return
	}
	if name, ok := strings.CutPrefix(strings.Trim(text, spaces), "unix:"); ok {
		d.fail(v, CodeValue, "write socket: "+clip(name), "the admin listener is TCP only; a unix socket has its own setting")
		return
	}
	if parsed, ok := d.address(v, text, forListening); ok {
		a.listen = v
		a.parsed = parsed
	}
}

func readAdminTLS(d *decoder, v value, conf *core.Admin) {
	if !v.written() && d.collect == nil {
		return
	}
	if v.written() && v.n.Kind == yaml.ScalarNode && !isNull(v.n) {
		text, ok := d.text(v)
		if ok && text != off {
			d.wrongKind(v)
		}
		conf.Cleartext = text == off
		return
	}
	t := core.TLS{MinVersion: tls.VersionTLS12}
	d.readCertificate(v, &t)
	if len(t.Certificates) > 0 {
		conf.TLS = &t
	}
}

func (a *adminDraft) readMetricsListen(d *decoder, v value, conf *core.Admin) {
	text, ok := d.text(v)
	if !ok || text == off {
		return
	}
	switch parsed, ok := d.address(v, text, forListening); {
	case ok && parsed.unix:
		d.fail(v, CodeValue, "write for example :9070", "the metrics listener is TCP; admin.socket serves metrics, too")
	case ok:
		a.metrics = v
		a.metricsParsed = parsed
		conf.MetricsAddress = parsed.text
	}
}

func readAdminName(d *decoder, v value, conf *core.Admin) {
	text, ok := d.text(v)
	if !ok {
		return
	}
	if _, err := netip.ParseAddr(text); err == nil {
		d.fail(v, CodeValue, "leave it out", "IP addresses are always accepted")
	} else if at, why := hostnameProblem(text); why != "" {
		d.fail(v.atOffset(at), CodeValue, "write for example lb.example.com", "%s is not a valid host: %s", quoted(text), why)
	} else {
		conf.Names = append(conf.Names, strings.TrimSuffix(lowerASCII(text), "."))
	}
}

// readSocket reads the path of the admin socket, which the command line uses. It defaults to a file
// in the runtime directory, or else in the state directory.
func (a *adminDraft) readSocket(d *decoder, v value, cfg *core.Config) {
	if d.collect != nil {
		return
	}
	a.socket = v
	name := ""
	switch text, ok := d.text(v); {
	case ok && text == off, !ok && v.written():
		return
	case ok && strings.HasPrefix(text, "unix:"):
		d.fail(v, CodeValue, "write "+clip(text[len("unix:"):]), "expected a file path without the prefix unix:")
		return
	case ok:
		name = d.fileName(v)
	case d.socket != "" && !d.isForOtherBalancer(d.socket, cfg):
		name = d.socket
		v.setEffective(name)
	case cfg.State == "":
		v.setEffective(off)
		return
	default:
		dir := cfg.State
		if d.runtime != "" {
			dir = d.runtime
		}
		name = filepath.Join(dir, socketName)
		v.setEffective(name)
		if d.flags != nil {
			v.path = "--admin-socket"
			v.parent = nil
		}
	}
	if len(name) > maxUnixPath {
		d.fail(v, CodeRange, "use a shorter path, or off", "a unix socket path can have at most %d bytes, but %s has %d", maxUnixPath, name, len(name))
		return
	}
	cfg.Admin.Socket = name
}

// isForOtherBalancer reports whether a socket is in the state directory of another balancer, or in a directory that has yet
// to be made. A shell that has ROOST_SOCKET set for one balancer may start a second.
func (d *decoder) isForOtherBalancer(socket string, cfg *core.Config) bool {
	dir := filepath.Dir(socket)
	if dir == cfg.State {
		return false
	}
	if _, err := d.stat(dir); err != nil {
		return true
	}
	_, err := d.stat(filepath.Join(dir, databaseName))
	return err == nil && filepath.Base(socket) == socketName
}

func (a *adminDraft) readToken(d *decoder, v value, cfg *core.Config) {
	if d.collect != nil {
		return
	}
	a.token = v
	if v.written() {
		cfg.Admin.Token = d.fileName(v)
		if text := v.n.Value; isOff(text) || (len(text) >= 16 && !strings.ContainsAny(text, "/.$") && !strings.Contains(text, "token")) {
			d.warn(v, CodeValue, "write the path of a file that holds the token, or begin the name with ./", "this is read as the name of a file, in which Roost creates a token")
		}
	} else if cfg.State != "" {
		cfg.Admin.Token = filepath.Join(cfg.State, tokenName)
		v.setEffective(cfg.Admin.Token)
	}
}

// check validates the admin TCP listener. It always needs a token, and needs TLS if other machines
// can reach it, unless TLS is explicitly off.
func (a *adminDraft) check(d *decoder, cfg *core.Config) {
	if !a.parsed.isLocal() && cfg.Admin.TLS == nil && !cfg.Admin.Cleartext && !d.hasErrorIn(value{path: join(a.at.path, "tls")}) {
		fix := "give admin.tls a certificate, or write for example 127.0.0.1:7070; in a container, write admin.tls: off and publish the port on 127.0.0.1"
		if d.flags != nil {
			fix = "write for example 127.0.0.1:7070, or use a configuration file and set admin.tls; in a container, add --admin-cleartext and publish the port on 127.0.0.1"
		}
		d.fail(a.listen, CodeForbidden, fix, "%s can be reached from other machines, which would expose the token: clear text is allowed only on loopback", a.parsed.text)
	}
	if cfg.State == "" && !a.token.written() && !d.hasErrorIn(value{path: "state"}) {
		fix := "give admin.token a file, or write admin.listen: off"
		if d.flags != nil {
			fix = "give --admin off too"
		}
		d.fail(a.listen, CodeConflict, fix, "with state: off there is no file for the admin listener's token, so the listener would be unusable")
	}
}
