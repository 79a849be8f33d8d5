package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const modelStep = time.Second

// site simulates a supervisor with a shop and its database. The shop has its own listener, or is a group of
// members behind a pool.
type site struct {
	r        *rand.Rand
	now      int64
	shop, db core.Service
	members  []*member
	database *member
	programs []*process // all that run, whether or not an instance knows them
	habits   habits
	outage   outage
	calm     bool // nothing crashes or stops, so clients must never wait
	repaired bool // even bad and stuck versions start

	// The invariants use these fields.
	orderedAt            int64 // of the shop's last new version or restart
	failedAt             int64 // when a bad version last exited
	checkFailedAt        int64
	shutdownAt, deadline int64
	longestStart         time.Duration

	log []func() string
	bad string
}

func newSite(seed uint64) *site {
	r := rand.New(rand.NewPCG(seed, 2))
	s := &site{r: r, now: int64(time.Hour), calm: seed%3 == 0}
	s.habits = []habits{{}, {streams: true}, {serial: true}, {losesChecks: true}, {slowStart: true}}[seed%5]
	s.db = core.Service{ID: "db", Dir: "first", Port: 3000, Min: 1, Max: 1, Listeners: []string{":5432"}}
	s.shop = core.Service{ID: "shop", Group: "shop", Dir: "first", Port: 3000, Min: 3, Max: 3, StopTimeout: time.Minute, Ready: core.Readiness{HTTP: "/up"}}
	if s.calm || r.IntN(2) == 0 {
		s.shop.DependsOn = []core.ServiceID{"db"}
	}
	members := 3
	if seed%2 == 0 {
		members = 1
		s.shop.Listeners = []string{":80"}
	}
	if !s.calm {
		s.shop.Min = r.IntN(4)
		s.shop.Stop = []time.Duration{5 * time.Second, 10 * time.Minute}[r.IntN(2)]
		s.shop.OwnsKeys = members > 1 && r.IntN(3) == 0
		switch r.IntN(4) {
		case 0:
			s.shop.Deploy = core.StopFirst
		case 1:
			members = 1
			s.shop.Group = ""
			s.shop.Min = min(s.shop.Min, 1)
			s.shop.Max = 1
		}
	}
	s.database = &member{site: s, current: []*Machine{{}}}
	for range members {
		s.members = append(s.members, &member{site: s, current: []*Machine{{}}})
	}
	return s
}

func (s *site) services() []*member { return append([]*member{s.database}, s.members...) }

func (s *site) note(m *Machine, e Event) {
	if at, state := s.now, m.State; s.bad == "" && e != (Tick{}) {
		s.log = append(s.log, func() string {
			return fmt.Sprintf("%-9v %s %p %v: %T%v", time.Duration(at), m.Service.ID, m, state, e, e)
		})
	}
}

func (s *site) fail(format string, args ...any) {
	if s.bad == "" {
		s.bad = fmt.Sprintf(format, args...)
	}
}

func (s *site) processOf(m *Machine) *process {
	if at := slices.IndexFunc(s.programs, func(p *process) bool { return p.machine == m }); at >= 0 {
		return s.programs[at]
	}
	return nil
}

// wait lets time pass. In each step, a client comes with the given probability.
func (s *site) wait(d time.Duration, clients float64) {
	for end := s.now + int64(d); s.now < end && s.bad == ""; {
		s.now += int64(modelStep)
		if s.r.Float64() < clients {
			s.connect()
		}
		for _, v := range s.services() {
			s.accept(v)
			for _, m := range v.all() {
				if m.Next > 0 && m.Next <= s.now {
					v.step(m, Tick{})
				}
			}
		}
		s.update()
		for _, p := range slices.Clone(s.programs) {
			s.work(p)
		}
		s.update()
	}
}

func (s *site) connect() {
	v := s.members[s.r.IntN(len(s.members))]
	v.queued++
	if s.accept(v); s.calm && v.queued > 0 {
		s.fail("a client waits during a deployment")
	}
}

// configure is a reload.
func (s *site) configure() {
	for n, v := range s.members {
		one := s.shop
		if len(s.members) > 1 {
			one.ID = core.ServiceID(fmt.Sprint("shop@", n+1))
			one.Min = min(1, max(0, s.shop.Min-n))
			one.Max = 1
		}
		v.deployment.Step(v, Wanted{Service: one})
	}
	s.database.deployment.Step(s.database, Wanted{Service: s.db})
	s.update()
}

func (s *site) deploy(version string) {
	s.shop.Dir = version
	s.orderedAt = s.now
	s.configure()
}

func (s *site) command(e Event) {
	s.orderedAt = s.now
	for _, v := range s.members {
		v.deployment.Step(v, e)
	}
	s.update()
}

// disturb lets an operator or a crash interrupt whatever is in progress.
func (s *site) disturb() {
	switch n := s.r.IntN(40); {
	case n < 2:
		if n == 0 && s.shop.DependsOn != nil {
			s.db.Dir = fmt.Sprint(s.now)
		}
		s.deploy(fmt.Sprint([]string{"bad", "stuck", "good", "good"}[s.r.IntN(4)], s.r.Uint32()))
	case n < 6:
		s.configure()
	case n == 6:
		s.upgrade()
	case n == 7:
		s.command(Restart)
	case s.calm || len(s.programs) == 0:
	case n == 8:
		s.command(Stop)
	case n < 12:
		s.exit(s.programs[s.r.IntN(len(s.programs))], Ended{Signal: "SIGKILL"})
		s.update()
	}
}

// settle waits until only the configured version runs, and no client waits for a start.
func (s *site) settle() {
	unsettled := func(v *member) bool {
		changes := func(m *Machine) bool { return (!m.Serves() && m.State != Stopped) || m.Service.Dir != s.shop.Dir }
		return v.queued > 0 || v.deployment.Phase != Deployed || slices.ContainsFunc(v.all(), changes)
	}
	for began := s.now; s.bad == "" && slices.ContainsFunc(s.members, unsettled); s.wait(modelStep, 0) {
		if s.since(began) > 20*time.Minute {
			s.fail("the service does not reach its configured version")
		}
	}
}

// sufferLongFault runs through one fault that lasts longer than all timeouts.
func (s *site) sufferLongFault() {
	clients := []float64{0.003, 0.03, 0.2}[s.r.IntN(3)]
	s.wait(time.Minute, clients)
	switch n := s.r.IntN(6); {
	case n == 0:
		s.deploy("bad for a while")
	case n == 1:
		s.deploy("stuck for a while")
	case n == 2:
		s.outage = checksFail
	case n == 3 && !s.habits.serial: // a serial program would hang with its check
		s.outage = checksHang
	case n == 4 && !s.calm:
		if p := s.processOf(s.members[0].current[0]); p != nil && p.listensAt == 0 {
			p.hungAt = s.now
		}
	}
	s.wait(22*time.Minute, clients)
	s.outage = noOutage
	s.repaired = true
	s.wait(time.Minute, clients)
}

func (s *site) shutDown() {
	s.shutdownAt = s.now
	s.deadline = s.now + int64([]time.Duration{time.Second, 25 * time.Second, 10 * time.Minute}[s.r.IntN(3)])
	for _, v := range s.services() {
		v.deployment.Step(v, Unwanted{Last: true, Deadline: s.deadline})
	}
	if s.wait(2*s.shop.StopTimeout+slack, 0); len(s.programs) > 0 {
		s.fail("programs outlive their service")
	}
}

func (s *site) run() {
	s.configure()
	s.settle()
	for range 150 {
		s.disturb()
		s.wait(time.Duration(s.r.IntN(3))*modelStep, 0.3)
	}
	s.deploy("good")
	s.settle()
	s.sufferLongFault()
	s.settle()
	s.wait(30*time.Second, 0.5)
	if s.r.IntN(2) == 0 {
		s.deploy("interrupted")
	}
	s.shutDown()
}

// Versions, restarts, upgrades, crashes and outages may come at any time. model_invariants_test.go lists what
// must hold at every step.
func TestServicesKeepTheirPromisesInAnyHistory(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 60
	}
	for seed := range seeds {
		s := newSite(seed)
		if s.run(); s.bad != "" {
			var lines []string
			for _, line := range s.log[max(0, len(s.log)-50):] {
				lines = append(lines, line())
			}
			t.Fatalf("seed %d, %+v: %s; last events:\n%s", seed, s.habits, s.bad, strings.Join(lines, "\n"))
		}
	}
}
