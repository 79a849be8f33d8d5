package config

import (
	"path"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
)

// readySettings declares the readiness checks of a service.
func (s *serviceDraft) readySettings(d *decoder) []setting {
	r := &s.conf.Ready
	return []setting{
		{name: "http", kind: "path", read: func(v value) {
			switch text, ok := d.text(v); {
			case !ok:
			case !strings.HasPrefix(text, "/"):
				d.fail(v, CodeValue, "write for example /healthz", "%s is not a path", quoted(text))
			case strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '#' }):
				d.fail(v, CodeValue, "write it percent-encoded", "%s is not a valid request path", quoted(text))
			default:
				r.HTTP = text
			}
		}, doc: "A path that is requested with GET until it returns a status from 200 to 399. The check is repeated while the program has clients; see [Repeated checks](services.md#repeated-checks)."},
		d.command("command", &r.Command, "A command that is run until it exits with status 0. It has the service's user, directory and environment, and 5 s for each run. It reaches the program at 127.0.0.1 and the port in `$ROOST_PORT`."),
		{name: "protocol", kind: "auto, postgres or none", words: []string{"auto", "postgres", "none"}, def: "auto", read: func(v value) {
			switch text, ok := d.text(v); {
			case !ok, text == "none":
			case text == "postgres", text == "auto" && len(s.conf.Command) > 0 && path.Base(s.conf.Command[0]) == "postgres":
				r.Protocol = "postgres"
			case text != "auto":
				d.fail(v, CodeValue, didYouMean(text, v.words), "%s is not auto, postgres or none", quoted(text))
			}
		}, doc: "`postgres` waits until PostgreSQL accepts connections. `auto` does that if the service's program is named `postgres`."},
		d.durationOrOff("delay", off, time.Millisecond, 10*time.Minute, &r.Delay, "A time to wait after the program has begun to listen, before the other checks."),
	}
}

func (s *serviceDraft) readDependsOn(d *decoder, v value) {
	d.oneOrMore(v, maxServices, func(v value) {
		v.kind = "the name of a service"
		if name, ok := d.text(v); ok {
			s.conf.DependsOn = append(s.conf.DependsOn, core.ServiceID(name))
			s.dependsOn = append(s.dependsOn, v)
		}
	})
}

func (s *serviceDraft) readExclusive(d *decoder, v value) {
	d.oneOrMore(v, maxServices, func(v value) {
		v.kind = "a name, such as gpu0"
		if name, ok := d.text(v); ok && d.isName(v, name) {
			s.conf.Exclusive = append(s.conf.Exclusive, name)
		}
	})
	if s.conf.Exclusive != nil && (s.conf.Min > 0 || s.conf.Max > 1) {
		d.fail(v, CodeConflict, "leave out instances", "a service that takes turns has one instance, which starts on demand")
	}
	if s.conf.Exclusive != nil && s.conf.Deploy == core.Overlap {
		d.fail(v, CodeConflict, "leave out deploy", "a service that takes turns cannot run beside its previous version")
	}
}

// checkDependencies rejects unknown names and cycles in depends_on. names lists the names of all
// local services.
func (d *decoder) checkDependencies(all []*serviceDraft, names []string) {
	byName := map[core.ServiceID]*serviceDraft{}
	for _, s := range all {
		byName[s.conf.ID] = s
	}
	done := map[*serviceDraft]bool{} // false while a service is being visited
	var visit func(s *serviceDraft)
	visit = func(s *serviceDraft) {
		done[s] = false
		for i, name := range s.conf.DependsOn {
			other := byName[name]
			switch finished, seen := done[other]; {
			case other == nil:
				d.fail(s.dependsOn[i], CodeService, didYouMean(string(name), names), "there is no service %s", quoted(string(name)))
			case slices.ContainsFunc(s.conf.Exclusive, func(name string) bool { return slices.Contains(other.conf.Exclusive, name) }):
				d.fail(s.dependsOn[i], CodeConflict, "give them different names in exclusive", "service %s cannot use %s, because they never run together", quoted(string(s.conf.ID)), quoted(string(name)))
			case !seen:
				visit(other)
			case !finished:
				d.fail(s.dependsOn[i], CodeConflict, "leave it out", "dependency cycle: service %s would have to stop both before and after %s", quoted(string(s.conf.ID)), quoted(string(name)))
			}
		}
		done[s] = true
	}
	for _, s := range all {
		if _, seen := done[s]; !seen {
			visit(s)
		}
	}
}
