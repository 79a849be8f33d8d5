package admin

import (
	"context"
	"crypto/tls"
	"io"
	"iter"
	"log/slog"

	"roost"
	"roost/internal/admin/api"
)

// Options connect a Server to the balancer, by a function for each thing that the API shows or changes. All may be called by
// several goroutines, and what they return is the Server's own. The API answers 501 where a function is nil, unless its line
// says otherwise.
type Options struct {
	Settings func() roost.Admin // as configured now: names and address accepted in Host, open metrics; nil: none
	Token    func() Token       // that is valid now; nil: none is
	Log      *slog.Logger       // for refusals and trouble with serving; nil: discarded
	Metrics  *Metrics           // nil: no /metrics
	Events   *Events

	Status func() roost.Status
	Ready  func() error // why the balancer is not ready; nil: it always is
	Config func() api.Config

	// Node reads a node's short form, [NAME=]ADDRESS. Clients get its error.
	Node func(text string) (roost.Node, error)
	// Change makes one change; with rev only if nothing was changed since that revision. A *roost.ChangeError says
	// which status to answer.
	Change func(ctx context.Context, c roost.Change, rev *uint64) (api.Changed, error)
	// Preview says what Change would do, and ChangeAsShown does it if the preview's etag still fits. Their errors are those of Change.
	Preview       func(ctx context.Context, c roost.Change) (api.Changed, error)
	ChangeAsShown func(ctx context.Context, c roost.Change, etag string) (api.Changed, error)
	// Rebalance starts or stops to even out a pool. Its errors are those of Change.
	Rebalance func(ctx context.Context, pool roost.PoolID, stop bool) error

	// Key, Table and Explain return a *roost.ChangeError when there is no such pool; other errors say what is wrong with
	// the question.
	Key     func(pool roost.PoolID, key string) (api.Key, error)
	Table   func(pool roost.PoolID, rows bool) (api.Table, error)
	Explain func(api.Request) (api.Explanation, error)

	// View and FollowView show a pool, with "" the busiest; their errors are those of Key. FollowView yields the names and data of
	// events until ctx ends. Viewers share the data, so it must not be changed.
	View       func(pool roost.PoolID) (*api.View, error)
	FollowView func(ctx context.Context, pool roost.PoolID) (iter.Seq2[string, []byte], error)

	// Join looks for members at addresses, now and whenever none is heard, and returns how many had one; the error says why
	// others had none. Forget strikes a member off that will not return, or returns a *roost.ChangeError. All four are nil when
	// the balancer is alone.
	Join          func(ctx context.Context, addresses []string) (int, error)
	Forget        func(context.Context, roost.MemberID) error
	Keyring       func(context.Context) (api.Keyring, error)
	ChangeKeyring func(context.Context, api.KeyChange) (api.Keyring, error)
	// Leave begins the balancer's end as SIGTERM does, and has the others forget it at once. It returns before the end.
	Leave func(context.Context) error
	// Mend has other balancers take changes that they refuse because a clock was far ahead when they were made.
	Mend func(context.Context) (api.Mended, error)

	// Services are those on this host, in order of their names; other errors than a *roost.ChangeError say why nobody knows. AskService
	// wants one to wake, sleep, stop or restart. ServiceLogs copies the last lines of what its programs wrote, and then what follows.
	Services    func(context.Context) ([]roost.ServiceStatus, error)
	AskService  func(ctx context.Context, id roost.ServiceID, what string) error
	ServiceLogs func(ctx context.Context, id roost.ServiceID, lines int, follow bool, to io.Writer) error

	Reload func(ctx context.Context, by string, dry bool) api.Reload // by is "api"
	// Upgrade starts the program's new binary; its error says why the old one goes on. Asked for over the unix socket only:
	// who can use that can run the binary anyway.
	Upgrade func(context.Context) (api.Upgrade, error)
}

// Door is what a listener demands of its clients.
type Door struct {
	Public bool               // nothing: it serves metrics, health and readiness alone, in clear text
	Token  bool               // the bearer token; only a unix socket, which has its file mode, can do without
	TLS    func() *tls.Config // asked for each connection; nil, or its result nil: clear text
}
