package agent

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
)

const (
	// firstAskWait gives an announcement time to arrive before the agent queries its status. The
	// interval then backs off, up to lastAskWait, until all services are served.
	firstAskWait = time.Second
	lastAskWait  = time.Minute
	// noBalancerWait is how long the agent may reach no balancer before it logs a warning.
	noBalancerWait = 5 * time.Second
)

// outcomes logs how the balancers handle the announcements, because the agent's operator may have
// no access to the balancers.
type outcomes struct {
	log       *slog.Logger
	ask       func(context.Context, core.MemberID) ([]byte, error)
	announced chan []core.ServiceID // the services that are up, after each announcement
	balancer  chan core.MemberID    // a reachable balancer or "", after each membership change

	logged map[string]bool // messages from the last response, to avoid repeating them
}

func newOutcomes(log *slog.Logger) *outcomes {
	return &outcomes{log: log, announced: make(chan []core.ServiceID, 1), balancer: make(chan core.MemberID, 1)}
}

// replace sends value on a channel of capacity one, discarding any unread value. Only one goroutine
// may send on c.
func replace[T any](c chan T, value T) {
	select {
	case <-c:
	default:
	}
	c <- value
}

// setMembers is the callback for gossip.Options.Members.
func (o *outcomes) setMembers(all []core.Member) {
	var id core.MemberID
	if i := slices.IndexFunc(all, func(m core.Member) bool { return m.Roles&core.Balancer != 0 }); i >= 0 {
		id = all[i].ID
	}
	replace(o.balancer, id)
}

// run polls a balancer for the status of the announcements until ctx is done.
func (o *outcomes) run(ctx context.Context) {
	var balancer core.MemberID
	var services []core.ServiceID
	var again <-chan time.Time
	alone := time.After(noBalancerWait)
	wait := firstAskWait
	for {
		select {
		case <-ctx.Done():
			return
		case <-alone:
			o.log.Warn("no balancer is reachable, so nothing is served; check --join, the gossip key, and the firewall for TCP and UDP")
			continue
		case id := <-o.balancer:
			if id == balancer {
				continue
			}
			balancer = id
			alone = nil
			wait = firstAskWait
			if id == "" {
				alone = time.After(noBalancerWait)
			}
		case services = <-o.announced:
			wait = firstAskWait
		case <-again:
			if balancer == "" || len(services) == 0 || o.check(ctx, balancer, services) {
				continue
			}
			wait = min(2*wait, lastAskWait)
		}
		again = time.After(wait)
	}
}

// check queries a balancer and logs any changes. It reports whether all services are served without
// problems.
func (o *outcomes) check(ctx context.Context, balancer core.MemberID, services []core.ServiceID) bool {
	var all []core.AnnouncedStatus
	body, err := o.ask(ctx, balancer)
	if err != nil || json.Unmarshal(body, &all) != nil {
		return false
	}
	before := o.logged
	served := map[core.ServiceID]bool{}
	fine := true
	o.logged = map[string]bool{}
	report := func(level slog.Level, message string, id core.ServiceID, name, value string) {
		key := strings.Join([]string{message, string(id), value}, "\x00")
		o.logged[key] = true
		if !before[key] {
			o.log.Log(ctx, level, message, "service", string(id), name, value, "balancer", string(balancer))
		}
		fine = fine && level == slog.LevelInfo
	}
	for _, s := range all {
		if slices.ContainsFunc(s.Nodes, func(n core.AnnouncedNode) bool { return n.State == "up" }) {
			served[s.ID] = true
			report(slog.LevelInfo, "service is served", s.ID, "domains", strings.Join(s.Domains, ","))
		}
		for _, n := range s.Nodes {
			if n.State == "down" && slices.Contains(services, s.ID) {
				report(slog.LevelWarn, "the balancer reports the service as down", s.ID, "reason", n.Address+": "+n.Reason)
			}
		}
		for _, l := range s.LeftOut {
			report(slog.LevelWarn, "the balancer rejects an announcement", s.ID, "reason", l.Name+": "+l.Reason)
		}
		for _, warning := range s.Warnings {
			report(slog.LevelWarn, "the balancer reports a warning for the service", s.ID, "reason", warning)
		}
	}
	return fine && !slices.ContainsFunc(services, func(id core.ServiceID) bool { return !served[id] })
}
