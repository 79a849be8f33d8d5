// Package problems derives the list of a balancer's problems from its status and recent traffic.
// The API, the metrics, 'roost status', 'roost top' and the web page all show this one list.
package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// Kinds of subject. The parts that the overview lists have the kinds of their items.
const (
	KindBalancer = "balancer"
	KindRender   = "render"
	KindLookup   = "lookup"
)

// Traffic holds the recent measurements that a status lacks. The zero value has none.
type Traffic struct {
	Listeners map[string]Listener
	Pools     map[core.PoolID]Pool
	Affinity  map[core.PoolID]Affinity // only pools with some evidence
	Lookups   []core.SourceStatus      // the look_up services that are failing

	AccessLogOff bool
}

// Listener holds a listener's counts for the last minute.
type Listener struct {
	Requests                     uint64            // including the refused ones
	Refusals                     map[string]uint64 // by error code
	Handshakes, FailedHandshakes uint64
}

// Pool holds a pool's counts for the last ten seconds.
type Pool struct {
	Requests, Failed float64
	FailingSince     time.Time   // zero if unknown
	FailingNode      core.NodeID // the node that has most of the errors, if there is one
	Keys             []Key       // most failures first

	Repeated, Busy float64 // requests with a key seen before, and those of them whose home was busy
	First, Keyless float64 // requests with a new key, and without a key

	Dominant         string // like Key.Shown, the key whose requests go last in the queue; "" if there is none
	HeldBack         string // like Key.Shown, a key that waits for its own nodes while others have room; "" if there is none
	SpreadsWhileIdle bool   // a key has several homes in a mostly idle cache that lacks the setting concurrency
}

// Find returns the problems of a balancer, worst first. The result is never nil. Since is zero where
// the input does not show when a problem began; see [Onsets].
func Find(s *core.Status, t *Traffic, now time.Time) []core.Problem {
	f := finder{status: s, traffic: t, now: now, found: []core.Problem{}}
	f.balancer()
	f.cluster()
	f.listeners()
	f.rates()
	f.users()
	f.certificates()
	f.automaticCertificates()
	f.pools()
	f.affinity()
	f.services()
	if len(f.found) > 1 {
		codes := Codes()
		slices.SortStableFunc(f.found, func(a, b core.Problem) int {
			return cmp.Or(Compare(a.Severity, b.Severity), slices.Index(codes, a.Code)-slices.Index(codes, b.Code), b.Since.Compare(a.Since))
		})
	}
	return f.found
}

// Split separates the errors and warnings in a result of Find from the remarks, which raise no alarm.
func Split(all []core.Problem) (alarms, remarks []core.Problem) {
	if i := slices.IndexFunc(all, func(p core.Problem) bool { return p.Severity == api.LevelInfo }); i >= 0 {
		return all[:i], all[i:]
	}
	return all, nil
}

// Compare orders severities and levels, worst first.
func Compare(a, b string) int {
	levels := []string{api.LevelInfo, api.LevelWarn, api.LevelError}
	return slices.Index(levels, b) - slices.Index(levels, a)
}

type finder struct {
	status  *core.Status
	traffic *Traffic
	now     time.Time
	found   []core.Problem
}

// draft is a problem that the finder has just added. It is valid until the next one is added.
type draft core.Problem

func (f *finder) add(severity, code string, subject core.Subject, text string) *draft {
	text, rest, _ := strings.Cut(text, "\n")
	p := core.Problem{Code: code, Severity: severity, Subject: subject, Text: sentence(text)}
	if rest != "" {
		p.Details = strings.Split(strings.TrimSpace(rest), "\n")
		p.Quoted = true
	}
	f.found = append(f.found, p)
	return (*draft)(&f.found[len(f.found)-1])
}

func (f *finder) errorf(code string, subject core.Subject, format string, args ...any) *draft {
	return f.add(api.LevelError, code, subject, fmt.Sprintf(format, args...))
}

func (f *finder) warnf(code string, subject core.Subject, format string, args ...any) *draft {
	return f.add(api.LevelWarn, code, subject, fmt.Sprintf(format, args...))
}

func (d *draft) since(t time.Time) *draft {
	if t.Unix() > 0 {
		d.Since = t.UTC()
	}
	return d
}

func (d *draft) errorIf(refusing bool) *draft {
	if refusing {
		d.Severity = api.LevelError
	}
	return d
}

func (d *draft) fix(format string, args ...any) *draft {
	d.Fix = fmt.Sprintf(format, args...)
	return d
}

// sentence ends text with one full stop.
func sentence(text string) string { return strings.TrimRight(text, ".: ") + "." }

// because formats an optional cause.
func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + PlainReason(reason)
}

// PlainReason removes the name of the system call from a network error.
func PlainReason(text string) string {
	return strings.Replace(text, "connect: connection", "connection", 1)
}

// Onsets remembers when problems were first noticed. The zero value is ready to use.
type Onsets struct{ first map[identity]time.Time }

type identity struct {
	code    string
	subject core.Subject
}

// Any reports whether a problem is remembered.
func (o *Onsets) Any() bool { return len(o.first) > 0 }

// Date sets Since where it is zero, and forgets the problems that have ended.
func (o *Onsets) Date(current []core.Problem, now time.Time) {
	first := map[identity]time.Time{}
	for i := range current {
		if p := &current[i]; p.Since.IsZero() {
			id := identity{p.Code, p.Subject}
			p.Since = cmp.Or(o.first[id], now.UTC().Truncate(time.Millisecond))
			first[id] = p.Since
		}
	}
	o.first = first
}
