package config

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/dockerrun"
)

const (
	// maxServices limits the local services, each of which may run one or more processes.
	maxServices = 1000
	// maxInstances is above the number of CPUs of nearly all hosts.
	maxInstances = 256
	// maxArguments and maxEnvironment stay far below the kernel's limit of 2 MiB in total.
	maxArguments   = 1000
	maxEnvironment = 1000
)

// serviceDraft holds a local service before validation.
type serviceDraft struct {
	at        value // the service's name
	command   value
	conf      core.Service
	listener  *listenerDraft // nil if no listener leads to the service
	pooled    bool           // its instances are the nodes of a pool
	dependsOn []value        // positions of the items of conf.DependsOn
}

func (f *configDraft) readServices(d *decoder, v value) {
	d.eachEntry(v, "NAME", maxServices, func(key, v value) {
		s := &serviceDraft{at: key}
		if d.collect == nil {
			if !d.isName(key, key.n.Value) {
				return
			}
			s.conf.ID = core.ServiceID(key.n.Value)
		}
		v.kind = "a block of settings, as in { command: [ node, server.js ], port: 3000 }"
		d.section(v, s.settings(d)...)
		s.checkUniqueOption(d)
		f.services = append(f.services, s)
	})
}

// settings declares the settings of a local service. Those that Docker Compose also has accept
// Compose's syntax too.
func (s *serviceDraft) settings(d *decoder) []setting {
	return []setting{
		setting{name: "command", kind: "list of a program and its arguments, or both as one text", required: true, read: func(v value) { s.readCommand(d, v) },
			doc: "The command to start, without a shell. A string is split at spaces, and quotes work as in a shell. For `&&`, `|` and the like write `[ sh, -c, \"...\" ]`."},
		setting{name: "working_dir", kind: "directory", nested: true, read: func(v value) {
			s.conf.Dir = d.dir
			if v.written() {
				s.conf.Dir = d.fileName(v)
			} else if d.collect == nil {
				v.setEffective(d.dir)
			}
		}, doc: "The working directory of the program. The default is the directory of the configuration file."},
		setting{name: "user", kind: "user, or user:group, by name or number", read: func(v value) { s.readUser(d, v) },
			doc: "The user that the program runs as. The default is the user that runs Roost. Only root can set another."},
		setting{name: "environment", kind: "texts by name, or list of NAME=text", read: func(v value) { s.readEnvironment(d, v) },
			doc: "Environment variables of the program, in addition to `PATH`, `HOME`, `USER`, `LANG` and `TZ`. A name without a value is copied from Roost's own environment. Write secrets as `${NAME}`: `roost check --effective` and the API show them like that."},
		func() setting {
			var port int
			c := d.count("port", "", 1, 65535, &port, "The port that the program binds. Roost puts the listener's socket in its place, so only the program can reach itself on this port, and several services can use the same one.")
			read := c.reader()
			c.required = true
			c.read = func(v value) { read(v); s.conf.Port = uint16(port) }
			return c
		}(),
		setting{name: "instances", kind: "number, or range as in 0-4", def: "0-1", read: func(v value) { s.readInstances(d, v) },
			doc: "The minimum and maximum number of instances. `0-1` starts it with its first connection. `1` is the same as `1-1`: it always runs. With `0-4` up to four run while clients wait or the CPU is full. A surplus instance gets no new connections, and stops when its open ones have closed."},
		setting{name: "idle", kind: "off, or a block of settings", nested: true, read: func(v value) { s.readIdle(d, v) },
			doc: "What happens when the program is idle: its connections carry no traffic, and it uses almost no CPU time. `off` keeps it running."},
		setting{name: "ready", kind: "block of settings", nested: true, read: func(v value) { d.section(v, s.readySettings(d)...) },
			doc: "Checks for a program that listens before it can serve. Clients wait until all of them have passed. Each connection to such a program then takes a round trip to the supervisor."},
		choice(d, "deploy", "auto", []string{"auto", "overlap", "stop_first"}, []core.DeployOrder{core.DeployAuto, core.Overlap, core.StopFirst}, &s.conf.Deploy,
			"How a new version replaces the running one. With `overlap`, an old instance stops once its successor is ready, so clients never wait. With `stop_first`, all old instances exit before a new one starts, as a migration or a lock file needs. `auto` overlaps if `instances` allows several, except in a pool with owners and for a container with a `--name`. Otherwise each instance stops and then starts again."),
		d.duration("stop_timeout", "", time.Second, time.Hour, &s.conf.StopTimeout, "A fixed time from SIGTERM to SIGKILL. Without it, the program has 45 s, and writing to a disk or another server renews that time, for up to 15 min. A reload with a shorter value also ends a wait that has begun. Before SIGTERM, open connections get 10 s, and requests without a response get this time if it is longer; see [Stopping](services.md#stopping)."),
		setting{name: "depends_on", kind: "service, or list of services", read: func(v value) { s.readDependsOn(d, v) },
			doc: "Services that this one uses, such as its database. A reload that changes both deploys them first. When Roost shuts down, they stop only after this service has stopped. The start order does not matter, because connections start them."},
		setting{name: "exclusive", kind: "name, or list of names", read: func(v value) { s.readExclusive(d, v) },
			doc: "A name for something that only one service can use at a time, such as `gpu0`. Services that share a name never run together: a client of one waits until the other has finished its requests and has stopped. It needs `instances: 0-1`."},
	}
}

// readCommand reads the service's command. A container command that cannot work is only a warning,
// so that it does not keep the other services from starting; "roost run" reports it as an error.
func (s *serviceDraft) readCommand(d *decoder, v value) {
	s.command = v
	s.conf.Command = d.commandWords(v)
	if _, err := dockerrun.Parse(s.conf.Command); err != nil && d.flags == nil {
		d.warn(v, CodeValue, "", "the service cannot start: %v", err)
	}
}

// checkUniqueOption warns if an option of a container keeps a second instance from starting. That would
// otherwise show only under load.
func (s *serviceDraft) checkUniqueOption(d *decoder) {
	container, _ := dockerrun.Parse(s.conf.Command)
	if container == nil || s.conf.Max <= 1 {
		return
	}
	if option := container.UniqueOption(); option != "" {
		d.warn(s.command, CodeConflict, "remove that option",
			"only one instance can run although instances allows %d, because two containers cannot both have %s", s.conf.Max, quoted(option))
	}
}

func (s *serviceDraft) readUser(d *decoder, v value) {
	text, ok := d.text(v)
	if !ok {
		return
	}
	name, group, hasGroup := strings.Cut(text, ":")
	if name == "" || (hasGroup && group == "") || strings.ContainsAny(text, spaces+"/") || strings.Contains(group, ":") {
		d.fail(v, CodeValue, "write for example www-data, or 1000:1000", "%s is not a user", quoted(text))
		return
	}
	s.conf.User = text
}

func (s *serviceDraft) readEnvironment(d *decoder, v value) {
	if d.collect != nil || !v.written() || isNull(v.n) {
		return
	}
	texts := map[string]string{}
	if v.n.Kind == yaml.SequenceNode {
		if !d.atMost(v, len(v.n.Content), maxEnvironment) || !d.countValue(v) {
			return
		}
		for i, n := range v.n.Content {
			item := d.value(n, fmt.Sprintf("%s[%d]", v.path, i))
			item.kind = "text, as in NODE_ENV=production"
			text, ok := d.text(item)
			if !ok {
				continue
			}
			name, val, given := strings.Cut(text, "=")
			written, raw, _ := strings.Cut(item.n.Value, "=")
			// The effective configuration would show the expanded entry, which may hold a secret.
			if d.env != nil && written != name && strings.Contains(written, "$") {
				d.fail(item, CodeValue, "write for example NAME=${VALUE}", "the name of a variable cannot contain ${...}")
				continue
			}
			item.effective = v.effectiveMember(name)
			if given && d.env != nil {
				item.keepVariables(raw)
				d.advise(item, CodeValue, shellVariableAdvice(typedText(item)))
			} else if given {
				item.setEffective(val)
			}
			d.addVariable(item, texts, name, val, given)
		}
	} else {
		d.eachEntry(v, "", maxEnvironment, func(key, v value) {
			v.kind = "text"
			if isNull(v.n) {
				d.addVariable(v, texts, key.n.Value, "", false)
				return
			}
			if text, ok := d.text(v); ok {
				if d.env != nil {
					v.keepVariables(v.n.Value)
					d.advise(v, CodeValue, shellVariableAdvice(typedText(v)))
				}
				d.addVariable(v, texts, key.n.Value, text, true)
			}
		})
	}
	for name, text := range texts {
		s.conf.Environment = append(s.conf.Environment, name+"="+text)
	}
	slices.Sort(s.conf.Environment)
}

// keepVariables records text in the effective configuration unexpanded, so that secrets in
// variables are not revealed.
func (v value) keepVariables(text string) {
	if v.effective != nil {
		*v.effective = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
	}
}

// addVariable adds an environment variable for a program. If given is false, the value is copied
// from Roost's own environment, if it is set there.
func (d *decoder) addVariable(v value, texts map[string]string, name, text string, given bool) {
	if _, twice := texts[name]; twice {
		d.fail(v, CodeDuplicate, "", "the variable %s appears twice", quoted(name))
		return
	}
	if name == "" || strings.ContainsAny(name, "=\x00"+spaces) || strings.ContainsRune(text, 0) {
		d.fail(v, CodeValue, "write for example NODE_ENV=production", "%s is not the name of a variable", quoted(name))
		return
	}
	if !given {
		v.setEffectiveNull()
		found := false
		if d.env != nil {
			text, found = d.env(name)
		}
		fmt.Fprintf(d.digest, "\x00%s=%s", name, text)
		if !found {
			return
		}
	}
	texts[name] = text
}

func (s *serviceDraft) readInstances(d *decoder, v value) {
	text, ok := d.text(v)
	if !ok {
		return
	}
	low, high, isRange := strings.Cut(strings.Trim(text, spaces), "-")
	if !isRange {
		high = low
	}
	from, _, ok1 := wholeNumber(low)
	to, _, ok2 := wholeNumber(high)
	switch {
	case !ok1 || !ok2:
		if d.checkLookalikes(v, text) {
			d.fail(v, CodeValue, "write for example 0-4, or 1", "%s is not a number of instances", quoted(text))
		}
	case from < 0 || to < from || to == 0:
		d.fail(v, CodeRange, "write for example 0-4, or 1", "with %s there would never be an instance", quoted(text))
	case to > maxInstances:
		d.fail(v, CodeRange, fmt.Sprintf("write %d-%d", min(from, maxInstances), maxInstances), "a service can have at most %d instances", maxInstances)
	default:
		s.conf.Min, s.conf.Max = int(from), int(to)
		v.setEffective(fmt.Sprintf("%d-%d", from, to))
	}
}

func (s *serviceDraft) readIdle(d *decoder, v value) {
	if v.written() && v.n.Kind == yaml.ScalarNode && !isNull(v.n) {
		if text, ok := d.text(v); ok && text != off {
			d.wrongKind(v)
		}
		return
	}
	const day = 24 * time.Hour
	d.section(v,
		d.durationOrOff("freeze", off, time.Second, 30*day, &s.conf.Freeze, "The idle time after which the program is frozen: it uses no CPU time and keeps its memory and connections. The next byte thaws it within milliseconds. Its timers are paused meanwhile, which breaks some programs."),
		d.durationOrOff("stop", "15m", time.Second, 30*day, &s.conf.Stop, "The idle time after which the program is stopped, if no connection is open. The next connection starts it again. A job that only waits, for example for another server's reply, counts as idle."),
		setting{name: "cpu", kind: "percentage from 1% to 100%", def: "2%", read: func(v value) {
			if percent := d.percent(v); percent != core.DefaultIdleCPU {
				s.conf.IdleCPU = percent
			}
		}, doc: "The share of one CPU below which the program counts as idle. Raise it for a program that polls, as Gradio does with about 6%. A background job that uses less is stopped too."},
	)
}

// durationOrOff declares a duration setting that also accepts off, which is stored as 0.
func (d *decoder) durationOrOff(name, def string, lo, hi time.Duration, into *time.Duration, doc string) setting {
	s := d.duration(name, def, lo, hi, into, doc)
	s.kind += ", or " + off
	read := s.reader()
	s.read = func(v value) {
		if v.written() && v.n.Kind == yaml.ScalarNode {
			if word, ok := findWord(v.words, strings.Trim(v.n.Value, spaces)); ok {
				v.setEffective(word)
				*into = 0
				return
			}
		}
		read(v)
	}
	return s
}

// notWithService marks a listener setting as invalid on the listener of a local service, whose
// program accepts connections itself.
func (l *listenerDraft) notWithService(d *decoder, s setting) setting {
	read := s.reader()
	s.read = func(v value) {
		if l.conf.Service == "" {
			read(v)
			return
		}
		what := s.name + " has no effect here"
		if s.name == "tls" {
			what = "Roost cannot terminate TLS here"
		}
		if v.isExplicit() && !(s.name == "tls" && v.n.Kind == yaml.ScalarNode && isOff(v.n.Value)) {
			d.fail(v, CodeConflict, "put the service behind a pool", "service %s accepts connections itself, so %s", quoted(string(l.conf.Service)), what)
			return
		}
		if !v.isExplicit() {
			read(v) // the engine responds with these defaults while the program cannot start
		}
		v.clearEffective()
	}
	return s
}

// findServices links local services to their listeners and pools. A program has only one listener,
// so a service has only one address.
func (d *decoder) findServices(f *configDraft) {
	var known []string
	for _, s := range f.services {
		known = append(known, string(s.conf.ID))
	}
	d.checkDependencies(f.services, known)
	for _, l := range f.listeners {
		if l.conf.Service == "" {
			continue
		}
		i := slices.Index(known, string(l.conf.Service))
		if i < 0 {
			if !d.hasErrorIn(value{path: "services"}) {
				d.fail(l.service, CodeService, didYouMean(string(l.conf.Service), known), "there is no service %s", quoted(string(l.conf.Service)))
			}
			continue
		}
		switch s := f.services[i]; {
		case s.listener != nil:
			d.fail(l.service, CodeConflict, "put the service behind a pool", "service %s already uses %s, and a service can have only one listener", quoted(known[i]), s.listener.at.path)
		case l.parsed.unix:
			d.fail(l.address, CodeConflict, "write a port, or put the service behind a pool", "service %s accepts connections itself, which requires a TCP address", quoted(known[i]))
		default:
			s.listener = l
			if l.conf.Address != "" {
				s.conf.Listeners = []string{l.conf.Address}
			}
		}
	}
	for _, p := range f.pools {
		if p.conf.Service == "" {
			continue
		}
		if i := slices.Index(known, string(p.conf.Service)); i >= 0 && f.services[i].conf.Exclusive != nil {
			p.conf.Settings.IdleConns = 0 // a request on an old connection would prolong the service's turn
		}
		i := slices.Index(known, string(p.conf.Service))
		if i < 0 {
			if !d.hasErrorIn(value{path: "services"}) {
				d.fail(p.service, CodeService, didYouMean(string(p.conf.Service), known), "there is no service %s", quoted(string(p.conf.Service)))
			}
			continue
		}
		s := f.services[i]
		s.pooled = true
		switch {
		case s.listener != nil:
			d.fail(p.service, CodeConflict, "leave one of them out", "service %s accepts connections itself at %s, so it cannot also be in a pool", quoted(known[i]), s.listener.at.path)
		case f.cfg.Gossip.Listen != "":
			d.fail(p.service, CodeConflict, "give the service a listener, and list its address on each host as a node",
				"the other balancers of a cluster cannot reach the instances of service %s, which listen on this host's loopback", quoted(known[i]))
		case len(s.conf.Node(s.conf.Max)) > maxName:
			d.fail(p.service, CodeValue, "", "the name of service %s is too long to form node names, such as %s", quoted(known[i]), s.conf.Node(s.conf.Max))
		}
	}
}
