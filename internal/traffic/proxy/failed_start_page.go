package proxy

import (
	"strconv"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// An error would end the reloads of startingPage, and its visitor would not see the service recover. So a navigation that
// would get that page gets another while the program fails to start, which reloads itself too.

// earlyExitWait is the age up to which the reset of a request that has waited for a start counts as a failure of that
// start. It gives the program at least 5 s, after which the supervisor too considers it stable.
const earlyExitWait = startingWait + 5*time.Second

// failedStartPause is the time between reloads. Unlike those of startingPage, they are refused at once. The program's
// backoff is no guide, because an operator can end it at any time.
const failedStartPause = 5 * time.Second

// failedStartPage has no details, because the cause may be the program's output.
const failedStartPage = pageHead + `<title>Failed to start</title>
` + pageBody + `<h1>This service failed to start</h1>
<p>The page keeps trying, and will load by itself as soon as the service is ready.</p>
`

// failedStartReload follows failedStartPage, or the listener's error page. A reload with a Referer would count as a link,
// and get no page. The script, which startingPage explains, goes on with the pause.
const failedStartReload = `<meta name="referrer" content="no-referrer">
<script>if (location.href.includes("#")) setTimeout(() => location.reload(), `

// getsFailedStartPage reports whether the page replaces the error r.
func (x *Exchange) getsFailedStartPage(r LocalReply, now mono.Time) bool {
	if r.Status < 502 || x.head == nil || x.Record.Route == nil || x.Pool == nil {
		return false
	}
	return x.isCausedByStart(r, now) && x.isNavigation() && x.mayRepeat()
}

// isCausedByStart reports whether r is the result of a local service's failure to start.
func (x *Exchange) isCausedByStart(r LocalReply, now mono.Time) bool {
	switch r.Code {
	case "service_unavailable":
		return true
	case "pool_empty", "owner_unreachable": // this pool does not try unhealthy nodes
		return hasFailedInstance(x.Pool)
	case "node_reset", "node_refused", "node_timeout":
		// A reset can arrive before the supervisor's report of the exit.
		exitedEarly := x.fault == core.FaultReset && x.flags.awaitedStart && now.Sub(x.Record.Start) < earlyExitWait
		return exitedEarly || (x.Attempt.Live != nil && failsToStart(x.Attempt.Live.Local.Load()))
	}
	return false
}

// failsToStart reports whether a local service, which may be nil, is not ready because of a problem.
func failsToStart(local *core.LocalNode) bool {
	return local != nil && local.Unready.Load() && local.Trouble.Load() != nil
}

// hasFailedInstance reports whether p is the pool of a local service that has a failed instance. The snapshot's
// health counts too, because it keeps requests away for a moment after the program has recovered.
func hasFailedInstance(p *core.PoolView) bool {
	for i := range p.Nodes {
		local := p.Nodes[i].Live.Local.Load()
		if local == nil {
			return false
		}
		if failsToStart(local) || p.Nodes[i].Health == core.Unhealthy {
			return true
		}
	}
	return false
}

func (x *Exchange) appendFailedStartPage(dst []byte, r LocalReply) []byte {
	if x.listener.Settings.ErrorPage != "" {
		dst = x.appendErrorPage(dst, r)
	} else {
		dst = append(dst, failedStartPage...)
	}
	dst = strconv.AppendInt(append(dst, failedStartReload...), failedStartPause.Milliseconds(), 10)
	return append(dst, ")</script>\n"...)
}
