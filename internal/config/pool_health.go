package config

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

// healthSettings declares the health check settings.
func (p *poolReader) healthSettings(d *decoder) []setting {
	h := &p.conf.Health
	probe, host, expect, version := p.probeSettings(d, &p.probe)
	return []setting{probe, host, expect, version,
		d.portName(&h.Port, "Which of the `ports` the health check uses. The result counts for the whole node. The default is the port in the node's address, or else the first by name. If no route uses the port, the check finds out whether it expects the pool's `send_proxy` and `tls`, and leaves out what it rejects. With discovered nodes, that needs a `port` in each of the pool's routes.").storeIn(&p.healthPort),
		d.toggle("must_pass", "false", &h.MustPass, "Set this if the check decides which nodes may serve, as one for [a database's primary](failures.md#checks-for-a-role) does. A node then gets traffic only after it has passed, whatever `fallback` says, and its open connections are closed after `fall` failures. Failing nodes are no problem in status while another passes. The defaults become `rise: 1`, `slow_start: 0s`, `burst: 0` and `eject: 0s`, so that a node returns as soon as it passes.").storeIn(&p.probe.mustPass),
		d.duration("interval", "2s", 100*time.Millisecond, time.Hour, &h.Interval, "The time between two health checks of a node. After a failed check the next one follows at once, so with `fall: 3` an unresponsive node is unhealthy after about 5 s. Checks are cheap. With `keeps: conversations` the default is 5s."),
		d.duration("timeout", "1s", 10*time.Millisecond, time.Minute, &h.Timeout, "How long a health check may take. It cannot be longer than `interval`; a shorter `interval` also shortens the default. A healthy server responds much sooner. With `keeps: conversations` the default is 5s.").storeIn(&p.healthTimeout),
		d.count("rise", "2", 1, 100, &h.Rise, "The number of passed health checks in a row that make a node healthy again. A single pass could be chance. With `keeps: conversations` the default is 1."),
		d.count("fall", "3", 1, 100, &h.Fall, "The number of failed health checks in a row that make a node unhealthy. One or two may fail through packet loss."),
		d.duration("slow_start", "10s", 0, time.Hour, &h.SlowStart, "How long a node takes to rise from a tenth of its keys to all of them, after it has recovered or has joined a pool that is serving. `0s` gives it all at once. If you leave the setting out, a [replacement](../guide/deploying.md#slow-start) gets its keys at once, and so does every node in a pool of sessions."),
		d.count("burst", "5", 0, 1000, &h.Burst, "The number of errors, such as a 5xx or a broken connection, that take a node out of service. That many in a row make it unhealthy. That many among good responses make it [suspect](failures.md#failing-and-slow-nodes), if the other nodes do clearly better. If the node serves several keys, each key counts once, so that one failing function does not eject the node. Requests without a key count as one key, and so do the new keys of one client, unless the other nodes serve such requests. With `0`, errors never make a node unhealthy, and a suspect node keeps some of its keys."),
		d.duration("eject", "10s", 0, time.Hour, &h.Eject, "How long a node stays ejected after such a burst. After that, health checks decide whether it comes back; without them, it gets requests again on trial. If it keeps failing the time doubles, up to 32 times the setting, with [some exceptions](failures.md#ejection). In a pool that keeps data, the default is `0s`."),
	}
}

func (p *poolReader) readHealth(d *decoder, v value) {
	h := &p.conf.Health
	at := &p.probe
	d.section(v, d.declareOnce(p, "health", p.healthSettings)...)
	if d.collect != nil {
		return
	}
	if p.conf.Service != "" {
		if at.probe.isExplicit() && h.Kind != core.HealthNone {
			d.fail(at.probe, CodeConflict, "leave it out", "health checks would keep service %s awake", quoted(string(p.conf.Service)))
		}
		h.Kind = core.HealthNone
		at.probe.setEffective("none")
	}
	p.checkProbe(d, at)
	if h.MustPass {
		p.applyMustPass(d, v)
	}
	p.completeAddresses()
	p.checkProbedPort(d, at.probe, p.healthPort)
	if h.Timeout > h.Interval && h.Interval > 0 && !p.healthTimeout.isExplicit() {
		h.Timeout = h.Interval
		p.healthTimeout.setEffective(human.DurationExact(h.Timeout))
	}
}

// applyMustPass sets the defaults that leave a node's health to its check alone. v is the health block.
func (p *poolReader) applyMustPass(d *decoder, v value) {
	h := &p.conf.Health
	switch {
	case p.conf.Service != "":
		d.fail(p.probe.mustPass, CodeConflict, "leave it out, and use the service's ready", "the pool of a service has no health check")
	case h.Kind == core.HealthNone:
		d.fail(p.probe.mustPass, CodeConflict, "name a check, as in probe: /primary", "must_pass needs a health check")
	}
	byDefault := func(name, text string, set func()) {
		if !v.contains(name) {
			set()
			v.detachEffective(name).setEffective(text)
		}
	}
	byDefault("rise", "1", func() { h.Rise = 1 })
	byDefault("slow_start", "0s", func() { h.SlowStart = 0 })
	byDefault("burst", "0", func() { h.Burst = 0 })
	byDefault("eject", "0s", func() { h.Eject = 0 })
}

// checkHealthTimeout checks the timeout against the interval, whose default depends on keeps.
func (p *poolDraft) checkHealthTimeout(d *decoder) {
	if h := &p.conf.Health; h.Timeout > h.Interval && h.Interval > 0 {
		d.fail(p.healthTimeout, CodeConflict, "", "the timeout %s is longer than the interval %s, so health checks would overlap", human.DurationExact(h.Timeout), human.DurationExact(h.Interval))
	}
}

// probeValues records where the probe settings were written, for diagnostics.
type probeValues struct{ probe, host, expect, version, mustPass value }

// probeSettings declares the settings for a health check's request and expected response.
func (p *poolDraft) probeSettings(d *decoder, at *probeValues) (probe, host, expect, version setting) {
	h := &p.conf.Health
	probe = setting{name: "probe", kind: "tcp, mqtt, none, or a path", words: []string{"tcp", "mqtt", "none"}, def: "tcp", read: func(v value) {
		switch text, ok := d.text(v); {
		case !ok:
		case text == "tcp":
			h.Kind = core.HealthTCP
		case text == "mqtt":
			h.Kind = core.HealthMQTT
		case text == "none":
			h.Kind = core.HealthNone
		case !strings.HasPrefix(text, "/"):
			d.fail(v, CodeValue, didYouMean(text, v.words), "%s is not tcp, mqtt, none or a path such as /healthz", quoted(text))
		case strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '#' }):
			d.fail(v, CodeValue, "write it percent-encoded", "%s is not a valid request path", quoted(text))
		default:
			d.advise(v, CodeValue, cmp.Or(variableAdvice(text), semicolonAdvice(text)))
			h.Kind = core.HealthHTTP
			h.Path = text
		}
	}, doc: "The kind of health check. `tcp` opens a connection to the node. `mqtt` sends a CONNECT without a client ID, which a broker must refuse before any login. A broker that does not gets an anonymous login with a clean session instead. Any CONNACK passes, so it detects a hung broker and needs no account. NanoMQ keeps one session from the check, and needs `tcp` if it forbids anonymous logins. A path such as `/healthz` is requested with GET. `none` relies on requests alone. `/grpc.health.v1.Health/Check` calls the gRPC health service over HTTP/2; add `?service=NAME` to check one service. The default is `tcp`, because it works with every server; a path detects more. In a pool with `service` it is `none`; the service's `ready.http` checks its instances."}.storeIn(&at.probe)
	host = setting{name: "host", kind: "host", read: func(v value) {
		if text, ok := d.text(v); ok {
			if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`/\?#@`, r) }) || text == "" {
				d.fail(v, CodeValue, "", "%s is not a host", quoted(text))
			} else if strings.ContainsAny(text, "${") {
				d.advise(v, CodeValue, mistake(quoted(text)+" is sent as it is written", "write the name itself: a health check has no client"))
			}
			h.Host = text
		}
	}, doc: "The `Host` header of the health check. The default is the node's address."}.storeIn(&at.host)
	expect = setting{name: "expect", kind: "statuses, such as 200-299, 401", def: "200-299", read: func(v value) {
		d.oneOrMore(v, maxList, func(v value) { p.readExpect(d, v) })
	}, doc: "Response statuses that mean that the node is healthy. Any other status fails the check."}.storeIn(&at.expect)
	version = setting{name: "min_version", kind: "version, such as 0.0.235", read: func(v value) {
		if text, ok := d.text(v); ok {
			if !isVersion(text) {
				d.fail(v, CodeValue, "write MAJOR.MINOR.PATCH", "%s is not a version", quoted(text))
			}
			h.MinVersion = text
		}
	}, doc: "fnlb's version check: the response must be JSON with a `version` of at least this. Off by default, because other servers have none."}.storeIn(&at.version)
	return probe, host, expect, version
}

func (p *poolDraft) checkProbe(d *decoder, at *probeValues) {
	if p.conf.Health.Kind != core.HealthHTTP {
		for _, v := range []value{at.host, at.expect, at.version} {
			if v.isExplicit() {
				d.fail(v, CodeConflict, "check a path, as in probe: /version", "this needs an HTTP health check")
			}
		}
		at.expect.clearEffective()
	}
}

func (p *poolDraft) readExpect(d *decoder, v value) {
	text, ok := d.text(v)
	if !ok {
		return
	}
	off := 0
	var taken []string
	for part := range strings.SplitSeq(text, ",") {
		lo, hi, isRange := strings.Cut(strings.Trim(strings.ReplaceAll(part, "–", "-"), spaces), "-")
		if class, ok := strings.CutSuffix(lowerASCII(lo), "xx"); ok && !isRange { // 2xx
			lo, hi = class+"00", class+"99"
		} else if !isRange {
			hi = lo
		}
		from, err1 := strconv.Atoi(strings.Trim(lo, spaces))
		to, err2 := strconv.Atoi(strings.Trim(hi, spaces))
		if err1 != nil || err2 != nil || from < 100 || to > 999 || from > to {
			d.fail(v.atOffset(off), CodeValue, "write for example 200, 200-299 or 200,401", "%s is not a range of statuses", quoted(strings.TrimSpace(part)))
			return
		}
		p.conf.Health.Expect = append(p.conf.Health.Expect, [2]int{from, to})
		if off += len(part) + 1; from == to {
			hi = ""
		}
		taken = append(taken, strings.TrimSuffix(fmt.Sprintf("%d-%s", from, strings.Trim(hi, spaces)), "-"))
	}
	v.setEffective(strings.Join(taken, ", "))
}

// isVersion reports whether s is a semantic version, using the regular expression from semver.org
// 2.0.0.
func isVersion(s string) bool {
	const id = `(?:0|[1-9]\d*|\d*[a-zA-Z-][0-9a-zA-Z-]*)`
	return regexp.MustCompile(`^v?(?:0|[1-9]\d*)(?:\.(?:0|[1-9]\d*)){2}(?:-` + id + `(?:\.` + id + `)*)?(?:\+[0-9a-zA-Z-]+(?:\.[0-9a-zA-Z-]+)*)?$`).MatchString(s)
}
