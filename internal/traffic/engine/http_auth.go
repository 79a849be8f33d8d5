package engine

import (
	"syscall"

	"roost/internal/core"
	"roost/internal/traffic/auth/basicauth"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// A request on a route with auth is authenticated before its key is read. Meanwhile its body waits
// in the socket or in its stream's window, apart from the start that readAhead takes.

func (l *loop) checkPassword(ex *exchange, input []byte) {
	checker := l.engine.opts.Passwords
	r := basicauth.Request{File: ex.NextAuth().Users, Authorization: ex.Authorization(), Client: ex.Request.Client}
	if result, ok := checker.Known(r); ok {
		l.supply(ex, proxy.NeedPassword, passwordResult(result), input)
		return
	}
	resume := l.suspend(ex, phasePassword, input)
	checker.Check(r, func(result basicauth.Result) {
		resume(func(input []byte) { l.supply(ex, proxy.NeedPassword, passwordResult(result), input) })
	})
}

func passwordResult(result basicauth.Result) proxy.Result {
	reply := proxy.LocalReply{Status: 401, Code: "auth_required", Text: "a user name and password are required"}
	switch result.Verdict {
	case basicauth.Granted:
		return proxy.Result{Value: result.User}
	case basicauth.Wrong:
		reply = proxy.LocalReply{Status: 401, Code: "password_wrong", Text: "the user name or the password is wrong"}
	case basicauth.Busy:
		reply = proxy.LocalReply{Status: 503, Code: "passwords_busy", Text: "too many passwords are waiting to be checked"}
	case basicauth.Unavailable:
		reply = proxy.LocalReply{Status: 503, Code: "users_unreadable", Text: "the file of users cannot be read"}
	}
	return proxy.Result{Reply: reply}
}

// readGrant handles b, which begins with the head of a 2xx from the service. errno is the result of
// the read that produced b. It reports whether the attempt continues.
func (l *loop) readGrant(ex *exchange, b []byte, errno syscall.Errno) bool {
	node := ex.node
	complete, wait := ex.DiscardAnswer(&ex.res, b[ex.res.Size:])
	if wait && errno == 0 { // many servers write the head and the body separately
		if node.fd != noSocket {
			l.kernel.AckNow(node.fd) // with Nagle's algorithm, the body would wait 40 ms for a delayed ACK
		}
		ex.parser.Reset(h1.Response)
		l.saveInput(node, b)
		return true
	}
	ex.TakeGrant(&ex.res, unsafeString(b))
	node.noteKeepAlive(&ex.res, unsafeString(b))
	l.freeInput(node)
	if !complete {
		return l.endAttempt(ex, core.StageBody, core.NoFault, nil, false)
	}
	return l.endAttempt(ex, core.StageDone, core.NoFault, nil, errno == 0 && l.reusable(ex))
}

func (l *loop) subrequestPassed(ex *exchange) {
	l.restartRequest(ex)
	ex.upload.complete = false // only the subrequest's empty body was complete
	ex.resends = 0
	ex.dialing.parkedAt = 0
	l.proceed(ex, l.input(ex.client))
}
