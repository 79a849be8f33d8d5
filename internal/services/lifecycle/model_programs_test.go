package lifecycle

import (
	"slices"
	"strings"
	"time"
)

// habits are the ways in which the programs of a site differ.
type habits struct {
	streams     bool // some responses never end
	serial      bool // one request at a time
	losesChecks bool // now and then, one check gets no response
	slowStart   bool
}

// outage is the state of something that only the checks of all programs need.
type outage uint8

const (
	noOutage outage = iota
	checksFail
	checksHang
)

const (
	longestRequest = 20 * time.Second
	slowStartTime  = 3 * time.Minute
	forever        = int64(1) << 62
)

// process is a simulated program. Its version is the service's Dir: one that begins with "bad" exits instead of
// listening, and one that begins with "stuck" never gets ready. After SIGTERM, it saves its data and exits.
type process struct {
	habits
	member   *member
	machine  *Machine
	number   int
	version  string
	saveTime int64

	startedAt, divertedAt, terminatedAt, hungAt int64

	listensAt int64      // 0 once it listens
	queue     []*request // not accepted yet
	requests  []*request // in progress

	checkedAt, observedAt, clientAt int64
	closedAt                        int64 // when it last finished a client's request
	mayDrainAt                      int64 // when a long drain was last justified
	lastCheckPassed                 bool
	shunned                         bool
}

// request is a connection with one request. The program closes it after the response.
type request struct {
	sentAt, takes, endsAt int64
	isCheck, isStream     bool
}

func isUnanswered(r *request) bool { return !r.isCheck && !r.isStream }

func (s *site) start(v *member, m *Machine, number int) {
	p := &process{member: v, machine: m, number: number, version: m.Service.Dir, startedAt: s.now, listensAt: s.now + 1 + s.r.Int64N(3e9)}
	if v != s.database {
		p.habits = s.habits
	}
	if p.slowStart {
		p.listensAt += int64(slowStartTime)
	}
	p.saveTime = s.r.Int64N(int64(m.stopPatience() - time.Second))
	s.checkStart(p)
	s.programs = append(s.programs, p)
}

// accept gives a member's queued clients to a program, if one takes connections.
func (s *site) accept(v *member) {
	if v.queued == 0 {
		return
	}
	open := slices.DeleteFunc(slices.Clone(v.current), func(m *Machine) bool { return m.State != Running || (m.Shunned() && len(v.current) > 1) })
	if len(open) > 0 {
		p := s.processOf(open[s.r.IntN(len(open))])
		v.queued = 0
		v.lastArrival = s.now + 1 // after the observations of this moment
		r := &request{sentAt: s.now, takes: s.r.Int64N(int64(longestRequest)) >> s.r.IntN(8)}
		if p.streams && s.r.IntN(10) == 0 {
			r.isStream = true
			r.takes = forever
		}
		p.queue = append(p.queue, r)
	} else if v.watched {
		v.watched = false
		v.step(v.current[0], Waiting{})
	}
}

// sendCheck queues a check ahead of the clients.
func (s *site) sendCheck(p *process) {
	s.checkCheck(p)
	r := &request{isCheck: true}
	if s.outage == checksHang || (p.losesChecks && p.lastCheckPassed && s.r.IntN(10) == 0) {
		r.takes = forever
	}
	p.checkedAt = s.now
	p.lastCheckPassed = false
	p.queue = slices.Insert(p.queue, 0, r)
}

// work lets a program do what is due.
func (s *site) work(p *process) {
	switch {
	case p.terminatedAt != 0:
		if s.now >= p.terminatedAt+p.saveTime {
			s.exit(p, Ended{Signal: "SIGTERM"})
		}
	case p.hungAt != 0:
	case p.listensAt == 0:
		s.serve(p)
	case p.listensAt > s.now:
	case strings.HasPrefix(p.version, "bad") && !s.repaired:
		s.failedAt = s.now
		s.exit(p, Ended{Status: 1, ExitReason: "no module " + p.version})
	case strings.HasPrefix(p.version, "stuck") && !s.repaired, s.outage != noOutage && p.member != s.database:
	default:
		p.listensAt = 0
		s.longestStart = max(s.longestStart, s.since(p.startedAt))
		p.member.step(p.machine, Listening{Instance: p.number, Port: 3000})
	}
}

func (s *site) serve(p *process) {
	for {
		switch at := slices.IndexFunc(p.requests, func(r *request) bool { return r.endsAt <= s.now }); {
		case at >= 0:
			r := p.requests[at]
			p.requests = slices.Delete(p.requests, at, at+1)
			if r.isCheck {
				s.answerCheck(p)
			} else {
				p.closedAt = s.now
			}
		case len(p.queue) > 0 && (!p.serial || len(p.requests) == 0):
			r := p.queue[0]
			r.endsAt = s.now + r.takes
			p.queue = p.queue[1:]
			p.requests = append(p.requests, r)
		default:
			return
		}
	}
}

func (s *site) answerCheck(p *process) {
	result := Checked{Instance: p.number}
	p.lastCheckPassed = s.outage == noOutage
	if !p.lastCheckPassed {
		result.Error = "status 503"
	}
	p.member.step(p.machine, result)
}

// observe returns the kernel's view of the program.
func (p *process) observe(now int64) (e Observed) {
	e.Processes = 1
	e.Arrived = p.member.lastArrival > p.observedAt
	e.LastArrival = p.member.lastArrival
	e.ClosedFirst = p.closedAt >= now-int64(5*time.Second)
	p.observedAt = now
	for _, r := range p.queue {
		if r.isCheck {
			e.CheckQueued = true
		} else {
			e.Waiting++
		}
	}
	for _, r := range p.requests {
		if r.isCheck {
			continue
		}
		e.Open++
		e.Awaited++
		e.LastByte = max(e.LastByte, r.sentAt)
		if !r.isStream {
			e.Unanswered++
			if waited := time.Duration(now - r.sentAt); waited >= time.Second && waited < 6*time.Second {
				e.Stuck++
			}
		} else if p.hungAt == 0 {
			e.LastByte = now
			e.LastSent = now
		}
	}
	p.clientAt = max(p.clientAt, e.LastByte, p.member.lastArrival)
	return e
}

func (s *site) exit(p *process, e Ended) {
	s.programs = slices.DeleteFunc(s.programs, func(other *process) bool { return other == p })
	e.Instance = p.number
	p.member.step(p.machine, e)
	p.machine.TakeCrash()
}
