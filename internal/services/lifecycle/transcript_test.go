package lifecycle

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

var update = flag.Bool("update", false, "rewrite the transcripts; read the diff")

// TestTranscripts replays each file in testdata. A file consists of blocks separated by empty lines. A block has directives, a line of
// four dashes, and the machine's expected actions. The directives are:
//
//	service [FIELD=VALUE]...       configures the service: min, freeze, stop, stop-timeout, port, listener, command
//	removed [last] [now]           removes the service; last: Roost is exiting; now: without draining
//	connection [own]               a connection is queued in the listener; own: from the program itself
//	listens [PORT] [of=INSTANCE]   the program listens
//	ends [status=N|signal=NAME] [left=N] [of=INSTANCE] [OUTPUT]   the program exits
//	fails [relay=yes] REASON       the program cannot be started
//	cannot-freeze REASON           the program cannot be frozen
//	not-ready REASON               its readiness check fails
//	unready                        its container has not started
//	kernel [open=N] [unanswered=N] [waiting=N] [handshakes=N] [cpu=+D] [uploaded=+N] [client=ADDRESS] [own-calls=D] [byte] [arrived]   sets the result of Observe
//	then [FIELD=N]...              sets the result of Observe after the next call
//	wake, sleep, stop, restart     an operator's command
//	run DURATION                   advances the time and delivers the ticks that the machine schedules
//	status                         prints the status
func TestTranscripts(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no transcripts match testdata/*.txt")
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := stage{t: t, m: &Machine{}, now: int64(time.Hour)}
			var got strings.Builder
			for i, block := range strings.Split(strings.TrimSpace(string(text)), "\n\n") {
				if i > 0 {
					got.WriteString("\n")
				}
				directives, _, _ := strings.Cut(block+"\n", "----\n")
				got.WriteString(directives)
				if out := s.play(directives); out != "" {
					got.WriteString("----\n" + out)
				}
			}
			if *update {
				if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if got.String() != string(text) {
				t.Errorf("the machine's actions differ from %s (-update rewrites it); got:\n%s", file, got.String())
			}
		})
	}
}

type stage struct {
	t      *testing.T
	m      *Machine
	now    int64
	kernel Observed
	then   *Observed
	out    strings.Builder
}

func (s *stage) play(directives string) string {
	s.out.Reset()
	for line := range strings.Lines(directives) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		fields := map[string]string{}
		rest := []string{}
		for _, w := range words[1:] {
			if name, value, ok := strings.Cut(w, "="); ok {
				fields[name] = value
			} else {
				rest = append(rest, w)
			}
		}
		num := func(name string, or int) int {
			if fields[name] == "" {
				return or
			}
			n, err := strconv.Atoi(fields[name])
			if err != nil {
				s.t.Fatalf("directive %q: %v", line, err)
			}
			return n
		}
		dur := func(text string) time.Duration {
			d, err := time.ParseDuration(text)
			if err != nil && text != "" {
				s.t.Fatalf("directive %q: %v", line, err)
			}
			return d
		}
		of := num("of", s.m.Instance)
		switch words[0] {
		case "service":
			svc := core.Service{ID: "shop", Command: []string{"node", "server.js"}, Port: uint16(num("port", 3000)), Min: num("min", 0), Max: 1,
				Freeze: dur(fields["freeze"]), Stop: dur(fields["stop"]), StopTimeout: dur(fields["stop-timeout"]), Listeners: strings.Fields(fields["listener"])}
			if c := fields["command"]; c != "" {
				svc.Command = []string{c}
			}
			s.step(Wanted{svc})
		case "removed":
			s.step(Unwanted{Last: slices.Contains(rest, "last"), Now: slices.Contains(rest, "now")})
		case "connection":
			s.step(Waiting{Own: slices.Contains(rest, "own")})
		case "listens":
			port := s.m.Service.Port
			if len(rest) > 0 {
				n, _ := strconv.Atoi(rest[0])
				port = uint16(n)
			}
			s.step(Listening{Instance: of, Port: port})
		case "ends":
			s.step(Ended{Instance: of, Status: num("status", 0), Signal: fields["signal"], Left: num("left", 0), ExitReason: strings.Join(rest, " ")})
		case "fails":
			s.step(Failed{Instance: of, Why: strings.Join(rest, " "), Relay: fields["relay"] != ""})
		case "cannot-freeze":
			s.step(Unfrozen{Why: strings.Join(rest, " ")})
		case "not-ready":
			s.step(NotReady{Instance: of, Why: strings.Join(rest, " ")})
		case "unready":
			s.step(Unready{})
		case "then":
			s.then = &Observed{Open: num("open", 0), Waiting: num("waiting", 0), Handshakes: num("handshakes", 0), CPU: s.kernel.CPU}
		case "kernel":
			s.kernel.Open, s.kernel.Unanswered = num("open", s.kernel.Open), num("unanswered", 0)
			s.kernel.Waiting, s.kernel.Handshakes = num("waiting", 0), num("handshakes", 0)
			s.kernel.CPU += dur(fields["cpu"])
			s.kernel.Uploaded = s.kernel.Uploaded + uint64(num("uploaded", 0))
			s.kernel.Client = fields["client"]
			s.kernel.OwnCalls = dur(fields["own-calls"])
			s.kernel.Arrived = slices.Contains(rest, "arrived")
			if slices.Contains(rest, "byte") {
				s.kernel.LastByte = s.now
			}
		case "wake", "sleep", "stop", "restart":
			s.step(Command(slices.Index([]string{"wake", "sleep", "stop", "restart"}, words[0])))
		case "run":
			end := s.now + int64(dur(rest[0]))
			for s.m.Next > 0 && s.m.Next <= end {
				if s.m.Next < s.now {
					s.t.Fatalf("directive %q: the next tick is scheduled %v in the past", line, time.Duration(s.now-s.m.Next))
				}
				before := s.m.Next
				s.now = s.m.Next
				s.step(Tick{})
				if s.m.Next == before {
					s.t.Fatalf("directive %q: Next did not advance after a tick", line)
				}
			}
			s.now = end
		case "status":
			s.printf("%v for %s, %d starts: %s%s", s.m.State, human.DurationRounded(time.Duration(s.now-s.m.Since)), s.m.Instance, s.m.Problem, s.m.Relayed)
		default:
			s.t.Fatalf("unknown directive %q", line)
		}
	}
	return s.out.String()
}

func (s *stage) printf(format string, args ...any) {
	at := strconv.FormatFloat(time.Duration(s.now-int64(time.Hour)).Seconds(), 'f', -1, 64) + "s"
	fmt.Fprintf(&s.out, "%-9s%s\n", at, strings.TrimRight(fmt.Sprintf(format, args...), ": "))
}

// step delivers an event and records the resulting actions. It restores the machine from JSON after each step, as an upgrade does.
func (s *stage) step(e Event) {
	before := s.m.State
	acts := s.m.Step(s.now, e)
	text, err := json.Marshal(s.m)
	if err != nil {
		s.t.Fatal(err)
	}
	s.m = &Machine{}
	if err := json.Unmarshal(text, s.m); err != nil {
		s.t.Fatal(err)
	}
	look := false
	for _, a := range acts {
		switch a := a.(type) {
		case Observe:
			look = true
		case Refuse:
			if a.On {
				s.printf("refuse, retry in %s", human.DurationRounded(a.Retry))
			} else {
				s.printf("refuse no longer")
			}
		case Log:
			mark := "   "
			if a.Warn {
				mark = " ! "
			}
			s.printf("%s%s", mark, a.Text)
		case Start:
			s.kernel = Observed{}
			if a.Relayed {
				s.printf("start %d behind the engine", a.Instance)
			} else {
				s.printf("start %d", a.Instance)
			}
		default:
			s.printf("%s", strings.ToLower(strings.TrimPrefix(fmt.Sprintf("%T", a), "lifecycle.")))
		}
	}
	if s.m.State != before {
		s.printf("   (%v)", s.m.State)
	}
	if look {
		seen := s.kernel
		s.kernel.Arrived = false
		if s.then != nil {
			s.kernel = *s.then
			s.then = nil
		}
		s.step(seen)
	}
}
