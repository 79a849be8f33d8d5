package proxy

import (
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
	"roost/internal/traffic/route/keyhint"
)

const (
	// A pool gets one sample in each sampleEvery. After a pause, it gets sampleBurst at once, so that a quick test counts in full.
	sampleEvery = 50 * time.Millisecond
	sampleBurst = 40
	// maxSampledPairs limits the cookies, and the parameters, that a sample compares with the key.
	maxSampledPairs = 64
)

// takesSample reports whether a request without a key is one of the few that go to Env.Keyless.
func (x *Exchange) takesSample(now mono.Time) bool {
	next := &x.Pool.Live.NextSampleAt
	at := next.Load()
	return now >= at && x.Env.Keyless != nil && next.CompareAndSwap(at, max(at, now.Add(-sampleBurst*sampleEvery)).Add(sampleEvery))
}

// sampleNewCookie reports some of the requests that get a cookie which browsers reject.
func (x *Exchange) sampleNewCookie(now mono.Time) {
	c := &x.Record.Route.Cookie
	if c.Domain == "" && !sticky.NeedsHTTPS(c) {
		return
	}
	isRejected := sticky.IsRejected(c, route.Hostname(x.Request.Host), x.cameByHTTPS())
	if isRejected && !x.isFromRobot() && x.takesSample(now) {
		x.Env.Keyless(core.KeylessSample{Route: x.Record.Route, Likeness: core.RejectedCookie})
	}
}

// sampleKeyless reports some of the requests without a key, if they suggest that the route's key is wrong.
func (x *Exchange) sampleKeyless(now mono.Time) {
	if !x.takesSample(now) {
		return
	}
	s := core.KeylessSample{Route: x.Record.Route}
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		name := f.Name.In(x.text)
		switch value := f.Value.In(x.text); {
		case strings.EqualFold(name, "cookie"):
			comparePairs(&s, core.FromCookie, value, ";")
		case value != "" && f.ID != h1.Host: // every request has a Host, whatever its client meant
			compareName(&s, core.FromField, name)
		}
	}
	comparePairs(&s, core.FromQuery, x.Request.Query, "&")
	if s.Likeness == core.NoEvidence && x.shouldHaveKey() {
		s.Likeness = core.FromClient
	}
	if s.Likeness != core.NoEvidence {
		x.Env.Keyless(s)
	}
}

// comparePairs calls compareName for each cookie or parameter in text that has a value.
func comparePairs(s *core.KeylessSample, in core.KeySource, text, separator string) {
	for n := 0; text != "" && n < maxSampledPairs; n++ {
		var pair string
		pair, text, _ = strings.Cut(text, separator)
		if name, value, _ := strings.Cut(pair, "="); value != "" {
			compareName(s, in, strings.TrimSpace(name))
		}
	}
}

// compareName records the name of a field, cookie or parameter in s, if it resembles the key's name more than the earlier names do.
func compareName(s *core.KeylessSample, in core.KeySource, name string) {
	for i := range s.Route.Keys {
		for j := range s.Route.Keys[i].Ops {
			op := &s.Route.Keys[i].Ops[j]
			if op.From != core.FromField && op.From != core.FromCookie && op.From != core.FromQuery {
				continue
			}
			like := keyhint.Of(op, in, name)
			isOtherCookie := op.From == core.FromCookie && in == core.FromCookie && name != op.Name
			if like == core.NoEvidence && isOtherCookie && keyhint.IsLoginCookie(name) {
				like = core.OtherLogin
			}
			if like > s.Likeness {
				s.Likeness = like
				s.Wanted = op
				s.SentIn = in
				s.SentLen = uint8(copy(s.Sent[:], name))
			}
		}
	}
}

// shouldHaveKey reports whether the request is unlike those of health checks, crawlers and anonymous visitors.
func (x *Exchange) shouldHaveKey() bool {
	if x.isFromRobot() {
		return false
	}
	if rt := x.Record.Route; !rt.Reads(core.FromCookie) && !rt.Reads(core.FromQuery) {
		return true
	}
	// A browser has no cookie or parameter until its user logs in or chooses a room, but then it also does more than read.
	isRead := x.Request.Method == "GET" || x.Request.Method == "HEAD" || x.Request.Method == "OPTIONS"
	return !isRead || fieldValue(x.head, x.text, "upgrade") != "" || fieldValue(x.head, x.text, "authorization") != ""
}

// isFromRobot reports whether the User-Agent names a health check or a crawler.
func (x *Exchange) isFromRobot() bool {
	agent := fieldValue(x.head, x.text, "user-agent")
	for _, word := range [...]string{"bot", "Bot", "spider", "probe", "health", "Health", "check", "Check", "monitor", "Monitor", "Prometheus", "Blackbox", "GoogleHC"} {
		if strings.Contains(agent, word) {
			return true
		}
	}
	return false
}
