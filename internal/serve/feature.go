package serve

import (
	"context"

	"roost/internal/core"
)

// feature holds the hooks by which one part of a balancer follows its life. Each hook may be nil.
// No hook runs on the request path: the engine gets what it needs directly, in openEngine.
type feature struct {
	name string // prefixes an error of run

	// configure is called at startup and in each reload, before control gets the configuration.
	// Control may still refuse it, so configure may only prepare for the configuration.
	configure func(*core.Config)
	// configured is called when control has accepted a configuration, which includes the announced
	// services. The caller holds publishMu.
	configured func(*core.Config)
	// installed is called at startup and in each reload, once the listeners match the configuration.
	installed func()
	// published is called by the control loop after each snapshot. It must not block.
	published func()

	// start is called after the first snapshot. Traffic is accepted only after it has returned.
	start func(context.Context)
	// run is started in a goroutine once traffic is accepted. Its context ends after the drain, and
	// Run waits for it. An error shuts the balancer down.
	run func(context.Context) error
	// describe adds to a status. It is called concurrently, also before start.
	describe func(*core.Status)
	// save stores state for the next process. It is called before an upgrade, which may still fail,
	// and at shutdown after the drain.
	save func(context.Context)
	// replacing is called when the new process of an upgrade is ready, before it accepts traffic.
	// The upgrade can still fail if that process exits at once.
	replacing func()
	// replaced is called when an upgrade has succeeded. The new process now owns all files, while
	// this one still serves its connections.
	replaced func()
	// handedOver is called after replaced, when the last connection has ended.
	handedOver func()
}

// features is a list of features. Each method calls the hook of the same name, in the list's order.
type features []feature

func (all features) configure(cfg *core.Config) {
	for _, f := range all {
		if f.configure != nil {
			f.configure(cfg)
		}
	}
}

func (all features) configured(cfg *core.Config) {
	for _, f := range all {
		if f.configured != nil {
			f.configured(cfg)
		}
	}
}

func (all features) installed() {
	for _, f := range all {
		if f.installed != nil {
			f.installed()
		}
	}
}

func (all features) published() {
	for _, f := range all {
		if f.published != nil {
			f.published()
		}
	}
}

func (all features) start(ctx context.Context) {
	for _, f := range all {
		if f.start != nil {
			f.start(ctx)
		}
	}
}

func (all features) run(owner *group) {
	for _, f := range all {
		if f.run != nil {
			owner.start(f.name, f.run)
		}
	}
}

func (all features) describe(s *core.Status) {
	for _, f := range all {
		if f.describe != nil {
			f.describe(s)
		}
	}
}

func (all features) save(ctx context.Context) {
	for _, f := range all {
		if f.save != nil {
			f.save(ctx)
		}
	}
}

func (all features) replacing() {
	for _, f := range all {
		if f.replacing != nil {
			f.replacing()
		}
	}
}

func (all features) replaced() {
	for _, f := range all {
		if f.replaced != nil {
			f.replaced()
		}
	}
}

func (all features) handedOver() {
	for _, f := range all {
		if f.handedOver != nil {
			f.handedOver()
		}
	}
}
