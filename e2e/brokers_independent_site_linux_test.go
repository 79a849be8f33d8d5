package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// persistentMosquitto takes the directory of the database. As another user than root, mosquitto would outlive the test binary.
const persistentMosquitto = `
listener 1883 0.0.0.0
allow_anonymous true
persistence true
persistence_location %s/
max_queued_messages 0
log_timestamp false
user root
`

// mosquittoLogin matches the log line of a login, and captures the balancer's address and the organisation.
var mosquittoLogin = regexp.MustCompile(`^New client connected from ([\d.]+):.* u'(org\d+)/`)

// brokerSite has three balancers with the manual's first file, independent mosquitto brokers, and organisations of MQTT clients. It
// learns the broker of an organisation from the brokers' logs, and the fate of a message from the clients.
type brokerSite struct {
	*site
	members []*member
	brokers map[string]*persistentBroker
	fleet   *mqttFleet
	logins  brokerLogins

	mu   sync.Mutex // guards orgs and their fields; taken before fleet.mu
	orgs []*organisation
}

type persistentBroker struct {
	*child
	config string // the path of its file
}

// organisation is a group whose backend sends commands to two devices. Each of those three uses another balancer.
type organisation struct {
	name    string
	backend *mqttClient
	online  *mqttClient
	sleeper *mqttClient // subscribes, and then stays away until the test ends
	spare   *mqttClient // first connects when the test ends, and must get a retained configuration

	subscribed bool // all but the spare have subscribed, and the sleeper has left
	configured bool // the backend has published the configuration
}

// mqttClient is a device that can sleep.
type mqttClient struct {
	*mqttDevice
	disconnect func() // nil while it sleeps
}

type brokerLogin struct {
	broker, from string
	at           time.Time
}

func (l brokerLogin) String() string {
	return fmt.Sprintf("%s from %s at %s", l.broker, l.from, l.at.Format("15:04:05.000"))
}

// brokerLogins lists the logins of each organisation.
type brokerLogins struct {
	mu    sync.Mutex
	byOrg map[string][]brokerLogin
}

func (l *brokerLogins) record(broker, line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := mosquittoLogin.FindStringSubmatch(line); m != nil {
		l.byOrg[m[2]] = append(l.byOrg[m[2]], brokerLogin{broker, m[1], time.Now()})
	}
}

// latest returns the broker of an organisation's last login, or "".
func (l *brokerLogins) latest(org string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := l.byOrg[org]; len(all) > 0 {
		return all[len(all)-1].broker
	}
	return ""
}

// flush forgets all but the last login of each organisation. It returns the number of the forgotten logins, and describes the
// organisations that have used several brokers.
func (l *brokerLogins) flush() (logins int, moved []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for org, all := range l.byOrg {
		logins += len(all) - 1
		if slices.ContainsFunc(all, func(login brokerLogin) bool { return login.broker != all[0].broker }) {
			moved = append(moved, fmt.Sprint(org, " logged in at ", all))
		}
		l.byOrg[org] = all[len(all)-1:]
	}
	slices.Sort(moved)
	return logins, moved
}

// newBrokerSite starts the brokers b1 to b5, and balancers from replaceable copies of a binary. Their pool has b1 and b2, and
// accepts agents, which alone can report the memory of an MQTT broker.
func newBrokerSite(t *testing.T, binary string) *brokerSite {
	balancers := []string{"lb1", "lb2", "lb3"}
	brokers := []string{"b1", "b2", "b3", "b4", "b5"}
	s := &brokerSite{site: newSite(t, slices.Concat(balancers, brokers, []string{"clients"})...), brokers: map[string]*persistentBroker{}}
	s.logins.byOrg = map[string][]brokerLogin{}
	for _, name := range brokers {
		s.brokers[name] = &persistentBroker{config: fileWith(t, fmt.Sprintf(persistentMosquitto, t.TempDir()))}
		s.startBroker(name)
	}
	s.members = membersOn(t, s.site, balancers, nil)
	recipe := independentRecipe(t, ":1883", []string{s.node("b1"), s.node("b2"), "agents"})
	for _, m := range s.members {
		m.config = "gossip: %[3]s\nadmin: { listen: %[5]q }\n" + recipe + "%[6]s"
		m.bin = filepath.Join(shortDir(t), "roost")
		install(t, binary, m.bin)
	}
	boot(t, s.members...)
	agree(t, s.members)
	s.fleet = newMQTTFleet(t, "client", s.hosts["clients"], "")
	s.fleet.maxBackoff = time.Second
	return s
}

// node returns a broker in the form NAME=ADDRESS.
func (s *brokerSite) node(broker string) string { return broker + "=" + s.hosts[broker].ip + ":1883" }

func (s *brokerSite) startBroker(name string) {
	h := s.hosts[name]
	b := s.brokers[name]
	cmd := h.command("sh", "-c", `exec "$0" -c "$1" 2>&1`, program(s.t, "mosquitto"), b.config)
	cmd.Stdout = &lineWriter{take: func(line string) { s.logins.record(name, line) }}
	b.child = start(s.t, cmd)
	waittest.Until(s.t, func() string {
		conn, err := h.dial(s.t.Context(), "tcp", h.ip+":1883")
		if err != nil {
			return err.Error()
		}
		conn.Close()
		return ""
	})
}

// reboot stops a broker cleanly, keeps its machine silent for a time, and starts the broker again.
func (s *brokerSite) reboot(name string, silence time.Duration) {
	b := s.brokers[name]
	b.signal(s.t, syscall.SIGTERM)
	b.wait(s.t, patience)
	s.partSides([]string{name}, []string{"lb1", "lb2", "lb3"})
	time.Sleep(silence) // the length of the fault
	s.heal()
	s.startBroker(name)
}

// newClient creates a sleeping client of an organisation. The caller must hold s.mu.
func (s *brokerSite) newClient(org string, balancer int) *mqttClient {
	s.fleet.mu.Lock()
	defer s.fleet.mu.Unlock()
	m := s.members[balancer%len(s.members)]
	return &mqttClient{mqttDevice: s.fleet.add(org+"/client", s.hosts[m.name].ip+":1883")}
}

// wake connects those clients that sleep. The caller must hold s.mu.
func (s *brokerSite) wake(clients ...*mqttClient) {
	for _, c := range clients {
		if c.disconnect != nil {
			continue
		}
		ctx, cancel := context.WithCancel(s.t.Context())
		ended := make(chan struct{})
		s.fleet.running.Go(func() {
			defer close(ended)
			s.fleet.run(ctx, c.mqttDevice, 0)
		})
		c.disconnect = func() {
			cancel()
			<-ended
		}
	}
}

// sleep disconnects those clients that are awake. The caller must hold s.mu.
func (s *brokerSite) sleep(clients ...*mqttClient) {
	for _, c := range clients {
		if c.disconnect != nil {
			c.disconnect()
			c.disconnect = nil
		}
	}
}

// clients returns the clients that connect when the organisation arrives.
func (o *organisation) clients() []*mqttClient { return []*mqttClient{o.backend, o.online, o.sleeper} }

// forEach calls f for each organisation, while it holds s.mu.
func (s *brokerSite) forEach(orgs []*organisation, f func(*organisation)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range orgs {
		f(o)
	}
}

// all returns the organisations in the order of their arrival.
func (s *brokerSite) all() []*organisation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.orgs)
}

// arrive adds an organisation, whose clients connect through all balancers at once.
func (s *brokerSite) arrive() {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.orgs)
	name := fmt.Sprint("org", n)
	o := &organisation{name: name, backend: s.newClient(name, n), online: s.newClient(name, n+1), sleeper: s.newClient(name, n+2), spare: s.newClient(name, n)}
	s.orgs = append(s.orgs, o)
	s.wake(o.clients()...)
}

// every calls f at an interval, until stop is called or the test ends.
func (s *brokerSite) every(interval time.Duration, f func()) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-ctx.Done():
				return
			case <-tick:
				f()
			}
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

// isReady reports whether a client is logged in and subscribed.
func (s *brokerSite) isReady(c *mqttClient) bool {
	s.fleet.mu.Lock()
	defer s.fleet.mu.Unlock()
	return c.conn != nil && !c.subscribing
}

// command makes an organisation's backend send a command to each device, if the backend is logged in. The first call that finds all
// clients subscribed also sends the sleeper away, and publishes the configuration. The caller must hold s.mu.
func (s *brokerSite) command(o *organisation) {
	if !o.subscribed {
		if slices.ContainsFunc(o.clients(), func(c *mqttClient) bool { return !s.isReady(c) }) {
			return
		}
		o.subscribed = true
		s.sleep(o.sleeper)
	}
	s.fleet.mu.Lock()
	defer s.fleet.mu.Unlock()
	backend := o.backend.mqttDevice
	if backend.conn == nil {
		return
	}
	if !o.configured {
		s.fleet.send(backend, o.spare.mqttDevice, mqttRetain)
		o.configured = true
	}
	s.fleet.send(backend, o.online.mqttDevice, 0)
	s.fleet.send(backend, o.sleeper.mqttDevice, 0)
}

// awaitOnline waits until all clients that are awake have logged in and subscribed, and no balancer has a move pending.
func (s *brokerSite) awaitOnline() {
	s.t.Helper()
	waittest.Until(s.t, func() string {
		offline := 0
		s.forEach(s.all(), func(o *organisation) {
			for _, c := range o.clients() {
				if c.disconnect != nil && !s.isReady(c) {
					offline++
				}
			}
		})
		if offline > 0 {
			return fmt.Sprintf("%d clients are offline", offline)
		}
		return pendingMoves(s.t, s.members)
	})
}

// awaitCommands waits until the brokers have acknowledged the configuration of each organisation, and the commands so far.
func (s *brokerSite) awaitCommands() {
	s.t.Helper()
	s.awaitOnline()
	waittest.For(s.t, "all organisations have published their configuration", func() bool {
		configured := true
		s.forEach(s.all(), func(o *organisation) { configured = configured && o.configured })
		return configured
	})
	s.fleet.mu.Lock()
	next := s.fleet.sent + 1
	s.fleet.mu.Unlock()
	waittest.Until(s.t, func() string {
		s.fleet.mu.Lock()
		defer s.fleet.mu.Unlock()
		if s.fleet.sent < next {
			return "no backend has sent another command"
		}
		for _, d := range s.fleet.devices {
			for _, m := range d.pending {
				if d.conn != nil && m.number <= next { // a backend that sleeps repeats its messages when it wakes
					return fmt.Sprintf("a message of %s is not acknowledged", d.user)
				}
			}
		}
		return ""
	})
}

// on returns those organisations whose last login was at a broker.
func (s *brokerSite) on(broker string, orgs []*organisation) []*organisation {
	return slices.DeleteFunc(slices.Clone(orgs), func(o *organisation) bool { return s.logins.latest(o.name) != broker })
}
