package agent

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"time"

	"roost"
)

const (
	// firstAskWait gives an announcement time to arrive. The agent then asks ever less often, up to lastAskWait, until all is served.
	firstAskWait = time.Second
	lastAskWait  = time.Minute
	// aloneWait is how long the agent looks for a balancer before it warns.
	aloneWait = 5 * time.Second
)

// outcomes logs what the balancers make of the announcements, because the agent's owner may have no access to them.
type outcomes struct {
	log       *slog.Logger
	ask       func(context.Context, roost.MemberID) ([]byte, error)
	announced chan []roost.ServiceID // the services that are up, after each announcement
	balancer  chan roost.MemberID    // one that is heard, after each change of members; "": none

	logged map[string]bool // after the last answer
}

func newOutcomes(log *slog.Logger) *outcomes {
	return &outcomes{log: log, announced: make(chan []roost.ServiceID, 1), balancer: make(chan roost.MemberID, 1)}
}

// replace puts a value into a channel with room for one. Only one goroutine may send there.
func replace[T any](c chan T, value T) {
	select {
	case <-c:
	default:
	}
	c <- value
}

// setMembers is for gossip.Options.Members.
func (o *outcomes) setMembers(all []roost.Member) {
	var id roost.MemberID
	if i := slices.IndexFunc(all, func(m roost.Member) bool { return m.Roles&roost.Balancer != 0 }); i >= 0 {
		id = all[i].ID
	}
	replace(o.balancer, id)
}

// run ends with ctx.
func (o *outcomes) run(ctx context.Context) {
	var balancer roost.MemberID
	var services []roost.ServiceID
	var again <-chan time.Time
	alone, wait := time.After(aloneWait), firstAskWait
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
			if balancer, alone, wait = id, nil, firstAskWait; id == "" {
				alone = time.After(aloneWait)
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

// check asks a balancer and logs the news. It reports whether all services are served without a problem.
func (o *outcomes) check(ctx context.Context, balancer roost.MemberID, services []roost.ServiceID) bool {
	var all []roost.AnnouncedStatus
	body, err := o.ask(ctx, balancer)
	if err != nil || json.Unmarshal(body, &all) != nil { // earlier releases do not know the question
		return false
	}
	before, served, fine := o.logged, map[roost.ServiceID]bool{}, true
	o.logged = map[string]bool{}
	report := func(level slog.Level, message string, id roost.ServiceID, name, value string) {
		key := strings.Join([]string{message, string(id), value}, "\x00")
		if o.logged[key] = true; !before[key] {
			o.log.Log(ctx, level, message, "service", string(id), name, value, "balancer", string(balancer))
		}
		fine = fine && level == slog.LevelInfo
	}
	for _, s := range all {
		if slices.ContainsFunc(s.Nodes, func(n roost.AnnouncedNode) bool { return n.State == "up" }) {
			served[s.ID] = true
			report(slog.LevelInfo, "service is served", s.ID, "domains", strings.Join(s.Domains, ","))
		}
		for _, n := range s.Nodes {
			if n.State == "down" && slices.Contains(services, s.ID) {
				report(slog.LevelWarn, "the balancer finds the service down", s.ID, "reason", n.Address+": "+n.Reason)
			}
		}
		for _, l := range s.LeftOut {
			report(slog.LevelWarn, "the balancer rejects an announcement", s.ID, "reason", l.Name+": "+l.Reason)
		}
		for _, warning := range s.Warnings {
			report(slog.LevelWarn, "the balancer warns of the service", s.ID, "reason", warning)
		}
	}
	return fine && !slices.ContainsFunc(services, func(id roost.ServiceID) bool { return !served[id] })
}
