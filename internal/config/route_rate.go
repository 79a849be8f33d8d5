package config

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/traffic/rate"
)

const (
	// maxRateCount keeps the rounding of a request's cost to whole nanoseconds below 0.1 %.
	maxRateCount = 1_000_000
	maxRatePer   = 24 * time.Hour

	rateExamples = "write for example 12/s, 200/min or 5/10s"
)

// rates declares a route's rate limits. It must follow the settings that decide whether the route has
// a key.
func (r *routeDraft) rates(d *decoder) setting {
	return setting{name: "rate", kind: "a rate such as 12/s, a block of settings, a list of these, or off", nested: true, read: func(v value) {
		switch {
		case d.collect != nil:
			d.collect.shape(v).repeated = true
			r.readRate(d, v)
		case v.written() && isNull(v.n):
			d.wrongKind(v)
		default:
			d.oneOrMore(v, core.MaxRates, func(v value) { r.readRate(d, v) })
		}
	}, doc: "Limits the requests of each client or key, across all balancers of a cluster; see [Rate limits](../guide/routes.md#rate-limits). Further requests get a 429. With `protocol: tcp` it limits new connections. From a list of up to eight, every limit applies. A WebSocket whose key is in its first message is closed with code 1013. Like `allow`, it covers other spellings of the route's paths. Off by default."}
}

// readRate reads one limit, written either as a string or as a block with options.
func (r *routeDraft) readRate(d *decoder, v value) {
	var limit core.Rate
	var by, burst value
	before := d.found.count(Error)
	if d.collect == nil && v.n.Kind == yaml.ScalarNode {
		d.readLimit(v, &limit)
	} else {
		d.section(v,
			setting{name: "limit", kind: "a rate such as 12/s, 200/min or 5/10s", required: true, read: func(v value) { d.readLimit(v, &limit) },
				doc: "The number of requests, and a period from a second to a day."},
			choice(d, "by", "client", []string{"client", "key"}, []bool{false, true}, &limit.ByKey,
				"`client` counts by the client's address, and an IPv6 address by its /64. Behind a proxy, set the listener's `trusted_proxies`. `key` counts by the route's key, and a request without a key by its client.").storeIn(&by),
			d.count("burst", "", 1, maxRateCount, &limit.Burst,
				"How many requests may arrive at once. The default is the number in `limit`, so that a client that keeps to the limit is never refused.").storeIn(&burst))
	}
	if d.collect != nil || d.found.count(Error) > before || limit.Count == 0 {
		return
	}
	limit.Burst = cmp.Or(limit.Burst, limit.Count)
	switch most := int64(rate.MaxRefill / (limit.Per / time.Duration(limit.Count))); {
	case int64(limit.Burst) > most:
		d.fail(burst, CodeRange, "write at most "+strconv.FormatInt(most, 10), "at %s, a burst of %d takes more than %s to refill", rate.Text(limit), limit.Burst, human.Age(rate.MaxRefill))
	case limit.ByKey && r.answer != "":
		d.fail(by, CodeConflict, "write by: client", "a route with %s has no key to count by", r.answer)
	case limit.ByKey && r.hasNoKey():
		d.fail(by, CodeConflict, "write by: client, or give the route a key", "a route with key: none has no key to count by")
	case slices.Contains(r.rt.Rates, limit):
		d.fail(v, CodeDuplicate, "", "the limit %s appears twice", rate.Describe(limit))
	default:
		r.rt.Rates = append(r.rt.Rates, limit)
	}
}

func (r *routeDraft) hasNoKey() bool {
	if !r.key.written() || r.key.n.Kind != yaml.ScalarNode {
		return false
	}
	_, none := findWord([]string{noKey}, r.key.n.Value)
	return none
}

// readLimit reads a count and a period into limit.
func (d *decoder) readLimit(v value, limit *core.Rate) {
	text, ok := d.text(v)
	if !ok || (text == off && v.words != nil) || !d.checkLookalikes(v, text) {
		return
	}
	number, period, ok := splitRate(text)
	if !ok {
		fix := rateExamples
		if _, _, whole := wholeNumber(text); whole {
			fix = "write for example " + clip(strings.Trim(text, spaces)) + "/s"
		}
		d.fail(v, CodeValue, fix, "%s is not a rate: it has no period", quoted(text))
		return
	}
	count, countFix, countOK := wholeNumber(number)
	per, _, perOK := parseDuration(period)
	switch {
	case !countOK:
		d.fail(v, CodeValue, cmp.Or(countFix, rateExamples), "%s is not a rate: %s is not a whole number", quoted(text), quoted(number))
	case !perOK:
		d.fail(v, CodeValue, rateExamples, "%s is not a rate: the period must be s, min, h, day or a duration such as 15m", quoted(text))
	case count == 0:
		d.fail(v, CodeRange, "write off for no limit, or respond: 429 to refuse all requests", "a rate of 0 would refuse everything")
	case count < 0 || count > maxRateCount:
		d.fail(v, CodeRange, "", "the number in %s is out of range (1 to %d)", quoted(text), maxRateCount)
	case per < time.Second || per > maxRatePer:
		d.fail(v, CodeRange, "", "the period of %s is out of range (a second to a day)", quoted(text))
	default:
		limit.Count = int(count)
		limit.Per = per
		v.setEffective(rate.Text(*limit))
	}
}

// splitRate splits a rate into its number and its period, which it returns as a duration. It accepts
// 12/s, 200 / minute, 10r/s, 5 requests per 10s and 100rps.
func splitRate(text string) (number, period string, ok bool) {
	text = strings.Trim(text, spaces)
	lower := lowerASCII(text)
	for _, form := range [][2]string{{"rps", "1s"}, {"qps", "1s"}, {"rpm", "1m"}} {
		if number, ok := strings.CutSuffix(lower, form[0]); ok {
			return strings.Trim(number, spaces), form[1], true
		}
	}
	number, period, ok = strings.Cut(lower, "/")
	if !ok {
		number, period, ok = strings.Cut(lower, " per ")
	}
	period = strings.Trim(text[len(text)-len(period):], spaces) // in its own case, because M is ambiguous
	switch {
	case period == "m" || isOneOf(period, "min", "minute"):
		period = "1m"
	case isOneOf(period, "s", "sec", "second"):
		period = "1s"
	case isOneOf(period, "h", "hour"):
		period = "1h"
	case isOneOf(period, "d", "day"):
		period = "24h"
	}
	number = strings.Trim(number, spaces)
	bare := strings.TrimRight(number, letters)
	if slices.Contains([]string{"r", "req", "reqs", "request", "requests", "conn", "conns", "connection", "connections"}, number[len(bare):]) {
		number = strings.Trim(bare, spaces)
	}
	return number, period, ok && period != ""
}

// compileRates sets the derived fields of all limits.
func (f *configDraft) compileRates() {
	var routes []*core.Route
	for _, r := range f.routes {
		routes = append(routes, &r.rt)
	}
	rate.Compile(routes)
}

// checkRates warns about limits by the default key, which would count each path separately.
func (d *decoder) checkRates(f *configDraft) {
	for _, r := range f.routes {
		if !r.key.isExplicit() && r.rt.Reads(core.FromPath) && slices.ContainsFunc(r.rt.Rates, func(l core.Rate) bool { return l.ByKey }) {
			d.warn(r.rate, CodeConflict, "give the route a key, or write key: path if this is intended", "the route has no key setting, so by: key counts each path separately")
		}
	}
}
