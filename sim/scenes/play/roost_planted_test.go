package play

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/traffic/engine"
	"roost/sim/scenes/scene"
)

// A plantedFault makes the balancers break a promise, in a way that the scene and its observer do not know.
type plantedFault func(*testing.T, *roostCluster)

// misconfigure changes the pool of all balancers.
func misconfigure(change func(*core.Pool)) plantedFault {
	return func(t *testing.T, c *roostCluster) {
		for _, r := range c.members {
			cfg, problems := config.Parse("roost.yaml", []byte(roostFile(&c.Scene, "127.0.0.1:8080", `[ "127.0.0.1:9000" ]`)))
			if problems.Failed() {
				t.Fatal(problems)
			}
			cfg.Pools[0].Intent.Nodes = nil
			change(&cfg.Pools[0])
			r.step(control.Configured{Config: cfg})
		}
	}
}

func keepKeysOnFailedNodes(p *core.Pool) {
	p.Intent.Policy.Owner = core.Available
	p.Settings.Moves = core.MoveSettings{Rate: 500, WhenIdle: true, Grace: time.Hour, Remember: time.Hour}
}

func neverReadmitNodes(p *core.Pool) {
	p.Health.Rise = 250
	p.Settings.RefuseUnhealthy = true
}

func leaveWorkersIdle(p *core.Pool) { p.Settings.MaxInFlight = 1 }

// deafNetwork never reports that a connection is silent.
type deafNetwork struct{ *network }

func (deafNetwork) Silence(int32) time.Duration { return 0 }

func ignoreSilence(_ *testing.T, c *roostCluster) {
	for _, r := range c.members {
		options := engine.Options{Snapshot: &r.snapshot, Clock: r.readClock, Recaller: r, Record: r.record}
		r.engine = engine.NewStepped(options, deafNetwork{r.network}, 1)
	}
}

func hideStatus(_ *testing.T, c *roostCluster) { c.world.balancers = struct{ balancers }{c} }

// A check that is too lenient, or a class of exceptions that is too wide, would hide these faults.
func TestPromisesFindPlantedFaults(t *testing.T) {
	for _, c := range []struct {
		name    string
		scene   uint64
		plant   plantedFault
		promise Promise
		detail  string
	}{
		{"sessions stay on a dead machine beside a slow one", 2002435, misconfigure(keepKeysOnFailedNodes), NoStranding, "failed or delayed tries"},
		{"sessions stay on a flapping node", 2000587, misconfigure(keepKeysOnFailedNodes), NoStranding, "failed or delayed tries"},
		{"connections stay on a replaced machine", 2020191, ignoreSilence, NoStranding, "a connection is still open"},
		{"a limited cache does not recover", 2003150, misconfigure(leaveWorkersIdle), Recovery, ""},
		{"sessions do not recover after a restart", 2046532, misconfigure(neverReadmitNodes), Recovery, ""},
		{"status is calm while all clients give up", 2020691, hideStatus, NoFalseCalm, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			isBroken := func(v Violation) bool {
				return v.Promise == c.promise && v.Exception == "" && strings.Contains(v.Detail, c.detail)
			}
			for _, isPlanted := range []bool{false, true} {
				w := newWorld(Run{Scene: scene.Generate(c.scene), Program: Roost, Seed: 1}, nil)
				if isPlanted {
					w.after(0, func() { c.plant(t, w.balancers.(*roostCluster)) })
				}
				violations, err := w.checkPromises()
				if err != nil || slices.ContainsFunc(violations, isBroken) != isPlanted {
					t.Errorf("scene %d, fault planted: %t; violations %v, error %v; want %q only with the fault", c.scene, isPlanted, violations, err, c.promise)
				}
			}
		})
	}
}
