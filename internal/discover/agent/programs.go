package agent

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/services"
)

// retryEvery is the retry interval for services that the supervisor rejected, for example because their
// port was in use.
const retryEvery = 5 * time.Second

// programs runs the services that have a command under a supervisor. If there are none, no
// supervisor is started.
type programs struct {
	o        *Options
	services *services.Services
	watchers sync.WaitGroup

	wanted, running []core.Service
	refused         map[core.ServiceID]string // errors by service; nil before the first call of run
	retryAt         time.Time
}

func newPrograms(o *Options) *programs {
	p := &programs{o: o}
	p.services = services.New(&core.Config{State: o.State}, services.Options{Version: o.Version, Log: o.Log,
		Go: func(_ string, f func(context.Context) error) func() {
			ctx, stop := context.WithCancel(context.Background())
			p.watchers.Go(func() { f(ctx) })
			return stop
		}})
	return p
}

// run makes the supervisor run the wanted services. It does nothing if they are already running.
func (p *programs) run(wanted []core.Service) {
	if p.refused != nil && reflect.DeepEqual(wanted, p.wanted) && (len(p.refused) == 0 || time.Now().Before(p.retryAt)) {
		return
	}
	before := p.refused
	p.wanted = wanted
	p.refused = map[core.ServiceID]string{}
	p.retryAt = time.Now().Add(retryEvery)
	defer p.services.Watch()
	if p.apply(wanted) == nil {
		return
	}
	// The supervisor accepts all services or none, so add them one at a time to those that it
	// already runs.
	if before == nil { // adopt services left by an agent that was killed
		known := p.services.Known()
		p.running = slices.DeleteFunc(slices.Clone(wanted), func(s core.Service) bool {
			return !slices.ContainsFunc(known, func(k core.ServiceStatus) bool { return k.ID == s.ID })
		})
	}
	p.apply(slices.DeleteFunc(slices.Clone(p.running), func(s core.Service) bool { return !slices.ContainsFunc(wanted, named(s.ID)) }))
	for _, s := range wanted {
		if i := slices.IndexFunc(p.running, named(s.ID)); i >= 0 && reflect.DeepEqual(p.running[i], s) {
			continue
		}
		if err := p.apply(append(slices.DeleteFunc(slices.Clone(p.running), named(s.ID)), s)); err != nil {
			p.refused[s.ID] = err.Error()
			if before[s.ID] != err.Error() {
				p.o.Log.Error("failed to start service", "service", string(s.ID), "error", err)
			}
		}
	}
}

func named(id core.ServiceID) func(core.Service) bool {
	return func(s core.Service) bool { return s.ID == id }
}

func (p *programs) apply(all []core.Service) error {
	// Apply has its own timeout.
	released, err := p.services.Apply(context.Background(), &core.Config{Services: all}, nil, func() {})
	for _, s := range released {
		s.Listener.Close()
	}
	if err == nil {
		p.running = all
	}
	return err
}

// problems returns, for each program that is not accepting connections, the reason.
func (p *programs) problems() map[core.ServiceID]string {
	problems := map[core.ServiceID]string{}
	for _, s := range p.services.Known() {
		if s.Refusing {
			problems[s.ID] = s.Problem
		}
	}
	maps.Copy(problems, p.refused)
	return problems
}

func (p *programs) end() {
	p.services.End(context.Background(), 0)
	p.watchers.Wait()
}
