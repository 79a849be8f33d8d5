package top

import (
	"context"
	"net/http"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/format/human"
)

// statusEvery is the interval at which the status of an earlier release is fetched, and the timeout
// of that request.
const statusEvery = 2 * time.Second

// isOlder reports whether v comes from a release that has only the screens of pools, without problems.
func isOlder(v *api.View) bool { return v.Screen == "" }

// anyRelease returns a source that completes the views of earlier releases. The release may change
// with every connection, since top keeps running during an upgrade or a rollback.
func anyRelease(c *client.Client) source {
	return func(ctx context.Context, screen api.Screen, f func(*api.View)) error {
		older := &olderBalancer{client: c}
		onlyNewer := screen.Overview || screen.Service != ""
		complete := func(v *api.View) {
			if isOlder(v) {
				older.addProblems(ctx, v)
				if onlyNewer {
					v = older.overview(v)
				}
			}
			f(v)
		}
		err := c.FollowView(ctx, screen, complete)
		if code := status(err); onlyNewer && (code == http.StatusBadRequest || code == http.StatusUnprocessableEntity) { // unknown parameter
			return c.FollowView(ctx, api.Screen{}, complete)
		}
		return err
	}
}

// olderBalancer derives the missing parts of an earlier release's views from its status.
type olderBalancer struct {
	client   *client.Client
	fetched  time.Time
	pools    []core.PoolStatus
	problems []core.Problem
}

func (b *olderBalancer) addProblems(ctx context.Context, v *api.View) {
	if time.Since(b.fetched) >= statusEvery {
		ctx, cancel := context.WithTimeout(ctx, statusEvery)
		defer cancel()
		if s, err := b.client.Status(ctx); err == nil { // otherwise keep the last result; the stream reports an outage
			b.pools = s.Pools
			b.problems = problems.Find(s, &problems.Traffic{}, v.Time)
		}
		b.fetched = time.Now()
	}
	v.Problems = b.problems
	v.ProblemCount = len(b.problems)
	if len(b.problems) > 0 {
		v.Headline = api.Headline{Level: b.problems[0].Severity, Text: b.problems[0].Text}
	}
}

// overview turns the view of a pool into an overview that lists only the pools.
func (b *olderBalancer) overview(pool *api.View) *api.View {
	v := &api.View{Screen: api.ScreenOverview, Time: pool.Time, Cluster: pool.Cluster, Scope: pool.Scope, Events: pool.Events,
		Problems: pool.Problems, ProblemCount: pool.ProblemCount, Headline: pool.Headline}
	if len(v.Problems) == 0 {
		v.Headline = api.Headline{Level: api.LevelInfo, Text: "No problems. This balancer's release lists only its pools here."}
	}
	items := map[string]api.Item{}
	for _, p := range v.Problems { // worst first
		if item := items[p.Subject.Name]; p.Subject.Kind == api.KindPool {
			if item.Problems == 0 {
				item.Level = p.Severity
			}
			item.Problems++
			items[p.Subject.Name] = item
		}
	}
	nodes := map[core.PoolID]string{}
	for i := range b.pools {
		nodes[b.pools[i].ID] = human.Count(len(b.pools[i].Nodes), "node")
	}
	for _, p := range pool.Pools {
		item := items[string(p.ID)]
		item.Kind = api.KindPool
		item.Name = string(p.ID)
		item.Pool = p.ID
		item.State = nodes[p.ID]
		v.Items = append(v.Items, item)
	}
	return v
}
