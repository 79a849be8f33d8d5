package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// Values of Explanation.Why for a route without a pool.
const (
	whyRespond  = "respond"
	whyRedirect = "redirect"
)

// report puts the results of a dry run into words. It decides nothing.
type report struct {
	a     *api.Explanation
	lv    *core.ListenerView
	x     *proxy.DryRun
	found proxy.Findings
	now   mono.Time
}

func (s *report) note(format string, args ...any) {
	s.a.Notes = append(s.a.Notes, fmt.Sprintf(format, args...))
}

// describeRoute records the steps of a request that has a route. given is the result of withGiven.
func (s *report) describeRoute(rt, given *core.Route) {
	a := s.a
	x := s.x
	a.Route = rt.Name
	if s.found.MustRedirect {
		a.BeforeRedirect = true
		s.note("the route names the listener, so it comes before the redirect to HTTPS")
	}
	refuses := route.Refuses(rt, &x.Request)
	if x.Request.Covered && refuses {
		s.noteCovering(rt)
	}
	if rt.Allow != nil || route.RelaysStranger(rt, &x.Request) {
		a.Allowed = new(route.Allows(rt, &x.Request))
		if !*a.Allowed {
			return
		}
	}
	if rt.Reserved != nil {
		s.note("these headers of the client are removed, because the pool gets them from authentication: %s", strings.Join(rt.Reserved, ", "))
	}
	s.describeAuth(rt.Auth, "")
	byKey := ""
	if x.Pool != nil && (x.Reply.Status == 0 || x.Reply.Status == 429 || x.Reply.Code == "key_missing" || x.Reply.Code == "key_escaped") {
		s.describePool(rt)
		byKey = s.describeKey(given)
		if x.Reply.Status == 0 {
			s.forward(rt)
		}
	}
	s.describeRates(rt, byKey)
	if x.Request.Covered && !refuses {
		s.describeCovering()
	}
}

// target returns the result of the route's rewrite or redirect t, which may be nil.
func (s *report) target(t *core.Template) string {
	if t == nil {
		return ""
	}
	target, _ := route.AppendTarget(nil, t, &s.x.Record.Route.Match, &s.x.Request, s.found.Scheme)
	return string(target)
}

// describeReply records the balancer's own response.
func (s *report) describeReply(rt *core.Route, reply proxy.LocalReply) {
	a := s.a
	a.Why = cmp.Or(a.Why, reply.Code)
	if s.lv.Settings.Protocol == core.ServesTCP {
		s.note("%s; the connection is closed with code %s", s.cause(), reply.Code)
		return
	}
	a.Status = reply.Status
	switch reply.Code {
	case "https_required":
		a.Status = 308 // also for a URL without a host, because clients send one
	case "slash_required":
		a.Location = string(route.AppendWithSlash(nil, &s.x.Request))
	}
	switch {
	case reply.Code != "":
		s.note("%s; the response is %d %s", s.cause(), a.Status, reply.Code)
	case rt == nil:
		a.Why = "max_forwards"
		s.note("Max-Forwards is 0, so the balancer responds with %d", a.Status)
	case rt.Reply.Location == nil:
		a.Why = whyRespond
		a.ContentType = rt.Reply.Type
		a.BodyBytes = len(rt.Reply.Body)
	default:
		a.Why = whyRedirect
		a.Location = s.target(rt.Reply.Location)
	}
}

// cause returns the text of a refusal, with the details that clients do not get.
func (s *report) cause() string {
	switch rt := s.x.Record.Route; s.x.Reply.Code {
	case "https_required":
		return "the listener redirects to HTTPS"
	case "no_route":
		return "no route matches"
	case "key_missing":
		return "the request has no key"
	case "key_escaped":
		return "the key has a percent escape; write decode: true in the key, or decode: false if tenants are stored with escapes"
	case "key_ambiguous":
		return "the path has dots or two slashes in a row, so a node could resolve it to that of another tenant"
	case "value_ambiguous":
		return s.x.Record.Cause + " decides a restriction or a tenant, but has several values or another spelling, so a node could read it differently"
	case "layout_changed":
		return "the balancer has started with a file that may give tenants other nodes; see 'roost status'"
	case "pool_empty", "pool_full", "owner_unreachable", "layouts_differ":
		return "no node can accept the request"
	case "possible_standby":
		return "no node passes its health check, and one that may be a standby gets only GET and HEAD; write fallback: try if no node is a standby"
	case "slash_required":
		return "the rewrite removes the whole path, so the client is redirected to " + s.a.Location
	case "address_forbidden":
		if s.a.Allowed == nil || *s.a.Allowed {
			return "the route blocks the client"
		}
		return "the client is not in the route's allow list"
	case "path_unsafe":
		t := rt.Rewrite
		if rt.Reply != nil {
			t = rt.Reply.Location
		}
		if s.x.Request.Host == "" && slices.Contains(t.Ops, core.KeyOp{From: core.FromHost}) {
			return t.Text + " needs a host, but the URL has none"
		}
		return t.Text + " would have a dot segment or begin with two slashes"
	}
	return s.x.Reply.Text
}

// describeResponse records the changes to the response, whether that comes from a node or not. rt may
// be nil.
func (s *report) describeResponse(rt *core.Route) {
	var ofRoute []core.HeaderRule
	if rt != nil {
		ofRoute = rt.Headers.Response
	}
	s.a.ResponseHeaders = s.headerChanges(s.lv.Settings.Headers.Response, ofRoute, s.found.Caching)
	if rt != nil && rt.Compresses(&s.lv.Settings) && (s.a.Status == 0 || s.a.BodyBytes >= compress.MinBody) {
		s.a.Compress = s.found.Coding.String()
	}
	if s.a.Status >= 400 && s.a.BodyBytes == 0 && s.lv.Settings.ErrorPage != "" {
		s.note("browsers get the listener's error_page with this response")
	}
}

func (s *report) headerChanges(ofListener, ofRoute []core.HeaderRule, caching route.Caching) (changes []api.HeaderChange) {
	id := core.RequestID{Given: cmp.Or(s.x.Record.RequestID.Given, "<random>")}
	facts := route.Facts{Request: &s.x.Request, ID: &id, Scheme: s.found.Scheme, Now: s.x.Record.Offset.Unix(s.now)}
	for i, rule := range slices.Concat(ofListener, ofRoute) {
		c := api.HeaderChange{From: "listener", Name: rule.Name}
		if i >= len(ofListener) {
			c.From = "route"
		}
		line := caching.EditFields(nil, 0, []core.HeaderRule{rule}, &facts)
		_, value, written := strings.Cut(strings.TrimSuffix(string(line), "\r\n"), ": ")
		switch {
		case written && rule.Append:
			c.Action = "add"
		case written:
			c.Action = "set"
		case rule.Append, caching.Skips(&rule):
			c.Action = "skip"
		default:
			c.Action = "remove"
		}
		c.Hidden = written && route.IsSecretName(rule.Name)
		if !c.Hidden {
			c.Value = value
		}
		changes = append(changes, c)
	}
	return changes
}
