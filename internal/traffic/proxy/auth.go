package proxy

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/auth/forwardauth"
	"roost/internal/traffic/route"
)

// A request is authenticated after its route has admitted the client, and before anything else uses
// it. There is usually one check. Routes that cover the request add theirs, and all must pass.

// authentication is the state of a request's checks. It is separate from the exchange, because most requests
// need no check.
type authentication struct {
	checks     []authCheck
	passed     int // number of checks that have passed
	subrequest subrequest
	grant      forwardauth.Grant
	shared     sharedRules
}

type authCheck struct {
	*core.Auth
	service *core.PoolView // nil for basic auth
	subject subject
	reading route.Reading // of the subject's path
	next    route.Reading // the reading for the check's next subrequest; set when the subrequest is written
	copied  bool          // a response has supplied fields for the node
}

// subject is the URL that the next subrequest of a check describes. If a rewrite leads to a path that
// the service guards, the service must admit both URLs. The client's URL comes first, so that a login returns there.
type subject uint8

const (
	onlyURL subject = iota
	beforeRewrite
	afterRewrite
)

// requireAuth adds the check of the request's own route, or of one that covers it. If ok is false,
// reply refuses the request.
func (x *Exchange) requireAuth(s *core.Snapshot, guard *core.Route) (reply LocalReply, ok bool) {
	own := x.Record.Route
	auth := guard.Auth
	judgesBoth := false
	rewriteOK := true
	if !auth.IsBasic() && own.Rewrite != nil {
		judgesBoth, rewriteOK = route.GuardsRewritten(x.listener, auth.PoolID, own, &x.Request)
	}
	if !rewriteOK || (!auth.IsBasic() && route.IsAmbiguous(own, guard, &x.Request)) {
		return LocalReply{400, "path_ambiguous", "the authentication service and the node could read this path differently"}, false
	}
	if x.auth == nil {
		x.auth = new(authentication)
	}
	a := x.auth
	if !x.flags.hasAuth {
		x.flags.hasAuth = true
		x.flags.authenticating = true
		a.checks = a.checks[:0]
		a.passed = 0
		a.grant.Reset()
	}
	if slices.ContainsFunc(a.checks, func(c authCheck) bool { return c.SameCheck(auth) }) {
		return LocalReply{}, true
	}
	check := authCheck{Auth: auth}
	if !auth.IsBasic() {
		check.service = &s.Pools[auth.Pool] // never its fallback, whose 200 is no consent
		if judgesBoth {
			check.subject = beforeRewrite
		}
		x.stripFields(auth.Copy)
		// Some frameworks serve the path in these fields instead of the one that the service has judged.
		for _, name := range [...]string{"x-original-url", "x-rewrite-url"} {
			forwardauth.Strip(name, x.head, x.text, &x.Request, x.listener.FieldNames)
		}
	}
	a.checks = append(a.checks, check)
	return LocalReply{}, true
}

// stripFields removes the client's own values of fields that only a service may set. Credentials stay.
func (x *Exchange) stripFields(names []string) {
	for _, name := range names {
		if !forwardauth.IsCredential(name) {
			x.stripField(name)
		}
	}
}

func (x *Exchange) stripField(name string) {
	forwardauth.Strip(name, x.head, x.text, &x.Request, x.listener.FieldNames)
	x.ReqBody.noTrailers = true // some servers merge trailers into the head's fields
}

// NextAuth returns the check that the request must pass next, or nil if it has passed all.
func (x *Exchange) NextAuth() *core.Auth {
	if a := x.auth; a.passed < len(a.checks) {
		return a.checks[a.passed].Auth
	}
	return nil
}

// Authorization returns the value of the request's Authorization field. It is empty if the field is
// repeated, because the node and this proxy might read different values.
func (x *Exchange) Authorization() (value string) {
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; equalFold(f.Name.In(x.text), "authorization") {
			if value != "" {
				return ""
			}
			value = f.Value.In(x.text)
		}
	}
	return value
}

func (x *Exchange) appendBasicChallenge(dst []byte) []byte {
	dst = append(append(dst, `WWW-Authenticate: Basic realm="`...), x.NextAuth().Realm...)
	return append(dst, "\", charset=\"UTF-8\"\r\n"...)
}

// authenticated continues after the last check: it applies the route's remaining rules, and looks for the key.
// If ok is false, reply is the response to send.
func (x *Exchange) authenticated(now mono.Time) (reply LocalReply, ok bool) {
	x.flags.authenticating = false
	for _, check := range x.auth.checks {
		for _, name := range check.Copy {
			if forwardauth.IsCredential(name) {
				x.stripField(name)
			}
		}
	}
	clear(x.auth.checks) // a pool keeps its snapshot in memory
	forwardauth.Expose(x.Env.Scratch.Text(x.auth.grant.Fields), &x.Request, x.listener.FieldNames)
	if reply, ok = x.answerOrForward(); !ok {
		return reply, false
	}
	if x.KeyInBody { // the body has selected the route, so all of it is scanned
		return x.findKey(now)
	}
	return x.seekKey(now)
}

// grantedFields returns the field lines that the service has added to the request.
func (x *Exchange) grantedFields() []byte {
	if !x.flags.hasAuth {
		return nil
	}
	return x.auth.grant.Fields
}

// addGrantedCookies adds the service's cookies to the response's field lines in dst[start:]. They come
// first, so that a node that logs the user out can overwrite them.
func (x *Exchange) addGrantedCookies(dst []byte, start int) []byte {
	if cookies := x.auth.grant.Cookies; len(cookies) > 0 {
		return slices.Insert(makePrivate(dst, start), start, cookies...)
	}
	return dst
}

// AuthMemory returns the bytes that the exchange holds for the service's response.
func (x *Exchange) AuthMemory() int {
	if !x.flags.hasAuth {
		return 0
	}
	return len(x.auth.grant.Fields) + len(x.auth.grant.Cookies)
}

// finishAuth completes the record of a request that has not passed.
func (x *Exchange) finishAuth() {
	if x.InSubrequest() {
		x.endSubrequest()
	}
	clear(x.auth.checks)
}
