// Package serve joins the other packages into a running balancer: control publishes snapshots, the engine carries traffic by
// them, probes feed health, a store keeps what operators changed, admin shows it all. It changes while it runs: by an
// operator's change, by a reload, and by an upgrade, which gives all sockets to a new process.
//
// Guarantee: Run returns only after every goroutine it started has ended, and no accepted request is cut before the
// drain deadline. A change or reload happens whole or not at all; a store that fails stops changes, never traffic.
//
// Trap: the packages that serve joins do not know each other; what connects two of them belongs here and nowhere
// else. Whatever changes what is served takes changeLock first, except announcements: see configure.go.
package serve

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/admin"
	"roost/internal/admin/logging"
	"roost/internal/admin/view"
	"roost/internal/cluster/peers"
	"roost/internal/cluster/relay"
	"roost/internal/config"
	"roost/internal/discover"
	"roost/internal/discover/announced"
	"roost/internal/machine/listen"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/control"
	"roost/internal/plan/probe"
	"roost/internal/plan/tablecache"
	"roost/internal/render/deploy"
	"roost/internal/serve/persist"
	"roost/internal/services"
	"roost/internal/traffic/tracing"
)

// Options are what a balancer is given beside its configuration.
type Options struct {
	Version string
	// LogTo gets the log for operators, in the level and format of the current configuration. nil: nothing is logged.
	LogTo io.Writer
	// Load reads the configuration again, for a reload. Nil: it came from flags alone, and there is nothing to read.
	Load func() (*roost.Config, config.Diagnostics, error)
	// Listed is what other sources list already, so that the first snapshot has it. List brings what they list later.
	Listed []roost.Listing
	// Record gets each finished exchange, on the request path. It must not keep what the record points to. nil: it is not called.
	Record func(*roost.Record)
	// Listening is called once traffic is taken, with each listener's name and real address, in the order of the
	// configuration. nil: it is not called.
	Listening func([]roost.ListenerStatus)
	// Heard and Rendered are those of [deploy.Options].
	Heard    func() bool
	Rendered func(name string, text []byte)
	// Describe adds to each status what only the caller knows. nil: it is not called.
	Describe func(*roost.Status)
	// Drain bounds the wait for requests in flight after the context ended; 0 means DefaultDrain.
	Drain time.Duration
	// DrainDelay is the first part of Drain, in which everything is still served, new connections too, and only readiness fails:
	// load balancers before this one need time to notice that. 0: there is none.
	DrainDelay time.Duration
	// DelayWhileBusy ends that part as soon as no client comes any more.
	DelayWhileBusy bool
	// UpgradeDrain bounds how long connections may stay here after an upgrade; 0 means DefaultUpgradeDrain.
	UpgradeDrain time.Duration

	// TemporaryState says that nobody uses the state directory after this process. If it is killed, services end, too.
	TemporaryState bool

	Inherited *listen.Inherited // sockets that the process was started with; nil: none
	Parent    *upgrade.Parent   // the process that this one replaces; nil: none
	Program   *upgrade.Options  // what an upgrade starts; nil: there is none
}

// DefaultDrain is how long an ending balancer waits for its requests: below the 30 s after which Kubernetes kills and
// the 90 s of systemd, so that it is Roost that says what it cut.
const DefaultDrain = 25 * time.Second

// DefaultDrainDelay is how long a balancer is still sent clients after it was asked to end: in Kubernetes a second or two, and more
// when its control plane is busy.
const DefaultDrainDelay = 5 * time.Second

// DefaultUpgradeDrain is how long a process that was upgraded serves the connections it still has: WebSockets of a working
// day, and no longer, so that old processes do not add up for ever.
const DefaultUpgradeDrain = 24 * time.Hour

// ErrCut is returned by Run when the drain deadline cut off requests or tunnels.
var ErrCut = errors.New("drain deadline passed with connections still open")

// Run serves cfg until ctx ends, then drains. An error before that is one that kept it from starting.
func Run(ctx context.Context, cfg *roost.Config, o Options) error {
	b, err := Open(cfg, o)
	if err != nil {
		return err
	}
	return b.Run(ctx)
}

// Balancer is one balancer; all it owns is opened by Open and ended by Run.
type Balancer struct {
	o           Options
	startConfig *roost.Config  // what this process started with: some of it cannot change later
	pending     *pendingConfig // what Open opened and Run installs
	lifecycle

	log    *slog.Logger
	logs   *logging.Handler
	events *admin.Events
	access accessLog
	spans  atomic.Pointer[tracing.Exporter] // nil until a configuration has tracing

	snapshot atomic.Pointer[roost.Snapshot]
	control  *control.Loop
	prober   *probe.Prober
	engine   engine
	tables   *tablecache.Cache
	storage  persist.Storage
	// sharesStore says that other balancers change the same edits in the store. Then these need not be merged, a change that conflicts
	// with another is tried again, and what a restored backup lacks is stored again.
	sharesStore bool
	peers       *peers.Peers
	relay       *relay.Relay // for other balancers
	services    *services.Services
	announced   *announced.Services
	sources     *discover.Sources
	rendered    *deploy.Files
	older       upgrade.OlderProcesses

	metrics *admin.Metrics
	view    *view.Monitor
	history historyFile
	admin   *admin.Server
	token   atomic.Pointer[admin.Token]

	retry retryFiles

	changeLock changeLock // guards what edits and inUse say. Whoever writes the rest of inUse holds it, too
	edits      edits
	inUse      inUse

	publishMu sync.Mutex // orders the configurations passed to control (see configure.go); never take changeLock while holding it
	withdrawn bool       // the drain delay is in its last part, so control gets no listeners; guarded by publishMu
}

// lifecycle is how a balancer starts and ends.
type lifecycle struct {
	started time.Time
	support *group       // what traffic needs: control, probes, the store, the admin API
	traffic *group       // listeners
	failed  <-chan error // the first failure of a part

	draining     atomic.Bool
	upgrading    atomic.Bool   // it stays set after an upgrade that worked
	replaced     chan struct{} // closed when another process serves instead of this one
	watchesFiles bool          // and reloads when they change
	stopGossip   func()        // nil: this balancer is alone
	stopControl  func()        // also ends probes and the watch of a shared store. From then on another process says what is in the snapshot

	// Each of these contexts is ended by the function below it: when an operator has the balancer leave, when Run begins to end, when
	// nothing may be waited for any more, and when a drain may not be delayed.
	left, ending, hurried, undelayed context.Context
	leave, end, hurry, skipDelay     context.CancelFunc

	visits visits
}

// edits are what operators changed, and what other sources list.
type edits struct {
	stored *roost.Edits    // guarded by changeLock
	listed []roost.Listing // at the start
	served atomic.Pointer[roost.Edits]
	given  atomic.Pointer[roost.Edits] // for peers that ask. Set before control takes them, because peers ask at once
	missed atomic.Bool                 // another balancer's change was noticed while changeLock was held
}

// inUse is the configuration in use, and its sockets.
type inUse struct {
	admin   []*adminListener // written with both changeLock and mu held. Either is enough to read it
	claimed []listen.Socket  // inherited, for services that don't have them yet; guarded by changeLock

	mu        sync.Mutex // guards all below, and what listeners say of it
	cfg       *roost.Config
	listeners []*listener // in the order of the configuration, then retired ones
	reloaded  roost.ReloadStatus
}
