package renewal

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const day = 24 * time.Hour

func noon() time.Time { return time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC) }

func ca() Target { return Target{Directory: "ca"} }

func issued(name string, at time.Time) *Record {
	return (&Record{Name: name}).Succeed(at, "ca", "account", &x509.Certificate{NotAfter: at.Add(90 * day)}, []byte("pem"))
}

func TestRetriesBackOffEvenIfEveryAttemptCrashes(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		r := &Record{Name: "a"}
		inHour := 0
		inDay := 0
		for now := noon(); now.Before(noon().Add(day)); now = r.Due(ca()) {
			r, _ = Decode(r.Begin(now, ca()).Encode())
			if !crashes {
				r = r.Fail(now, Failure{Reason: "no"})
			}
			if inDay++; now.Before(noon().Add(time.Hour)) {
				inHour++
			}
		}
		if inHour != 5 || inDay != 13 {
			t.Errorf("%d attempts in the first hour and %d in the first day, want 5 and 13", inHour, inDay)
		}
	}
	if r := (&Record{}).Begin(noon(), ca()).Fail(noon(), Failure{Reason: "too many", Pause: time.Hour}); r.Due(ca()) != noon().Add(time.Hour) {
		t.Errorf("Due after a rate limit at noon = %v, want an hour later", r.Due(ca()))
	}
}

func TestOutageDoesNotLengthenTheBackoffBeyondFiveMinutes(t *testing.T) {
	r := &Record{Name: "a"}
	now := noon()
	for range 20 {
		r = r.Begin(now, ca()).Fail(now, Failure{Reason: "connection refused", Outage: true})
		if wait := r.Due(ca()).Sub(now); wait < 10*time.Second || wait > 5*time.Minute {
			t.Fatalf("backoff during an outage = %v, want 10s to 5m", wait)
		}
		now = r.Due(ca())
	}
	if wait := r.Begin(now, ca()).Fail(now, Failure{Reason: "no"}).Due(ca()).Sub(now); wait != 15*time.Minute {
		t.Errorf("backoff for the first failure after the outage = %v, want 15m", wait)
	}
}

func TestPauseAppliesOnlyToItsAuthority(t *testing.T) {
	other := Target{Directory: "other"}
	end := noon().Add(34 * time.Hour)
	paused := (&Record{Name: "a"}).Begin(noon(), ca()).Fail(noon(), Failure{Reason: "too many", Pause: 34 * time.Hour})
	tried := paused.Begin(noon(), other)
	if !paused.Due(other).IsZero() || tried.Attempts != 1 || tried.Error != "" {
		t.Errorf("at another authority: Due = %v, Begin = %+v; want the zero time, 1 attempt and no error", paused.Due(other), tried)
	}
	r, err := Decode(tried.Succeed(noon(), other.Directory, "", &x509.Certificate{NotAfter: noon().Add(90 * day)}, []byte("pem")).Encode())
	if err != nil {
		t.Fatal(err)
	}
	if due := r.SkipBackoff(noon()).Due(ca()); !due.Equal(end) {
		t.Errorf("back at the first authority, the order is due at %v, want %v", due, end)
	}
	if due := r.MakeDue(noon(), ca()).Due(ca()); !due.IsZero() {
		t.Errorf("Due after MakeDue = %v, want the zero time", due)
	}
}

func TestRenewalFollowsTheAuthorityWithinBounds(t *testing.T) {
	r := issued("a", noon())
	if r.Due(ca()) != noon().Add(60*day) || !r.Due(Target{Directory: "another"}).IsZero() || r.MakeDue(noon(), ca()).Due(ca()) != noon() {
		t.Errorf("record %+v: want it due after 60 days, but at once at another authority or after MakeDue", r)
	}
	for _, c := range []struct{ start, end, want time.Duration }{
		{59 * day, 61 * day, 60 * day}, {10 * day, 12 * day, 10 * day}, {70 * day, 72 * day, 70 * day},
		{-2 * day, -day, time.Hour}, {100 * day, 101 * day, 81 * day},
	} {
		start, end := noon().Add(c.start), noon().Add(c.end)
		next := r.Suggest(noon(), start, end, start)
		if next.Due(ca()) != noon().Add(c.want) || next.Suggest(noon(), start, end, start) != next {
			t.Errorf("Due with the window %v to %v = %v, want %v, and no change if the window is repeated", start, end, next.Due(ca()), noon().Add(c.want))
		}
	}
}

func TestLaterRecordsWinDespiteASlowClock(t *testing.T) {
	old := issued("a", noon())
	behind := noon().Add(-day)
	failed := old.Begin(behind, ca()).Fail(behind, Failure{Reason: "no"})
	renewed := old.Succeed(behind, "ca", "", &x509.Certificate{NotAfter: noon().Add(99 * day)}, []byte("pem"))
	newsOfOld := failed.Fail(noon().Add(day), Failure{Reason: "no"})
	if !failed.Version().After(old.Version()) || !renewed.Version().After(newsOfOld.Version()) || old.Version().After(old.Version()) {
		t.Errorf("records %+v, %+v and %+v: want each version to be after the previous one, and not after itself", old, failed, renewed)
	}
}

func TestAnAgentCannotUseUpTheOrders(t *testing.T) {
	due := []Candidate{{Want: Want{"zz.test", "modest"}}, {Want: Want{Name: "www.test"}}, {Want{"old.test", "greedy"}, issued("old.test", noon())}}
	for i := range 1000 {
		due = append(due, Candidate{Want: Want{fmt.Sprintf("n%03d.test", i), "greedy"}})
	}
	var log []Order
	var names []string
	for i := Choose(due, log, 90); i >= 0; i = Choose(due, log, 90) {
		log, names, due = append(log, due[i].OrderFor(noon())), append(names, due[i].Name), slices.Delete(due, i, i+1)
	}
	if want := []string{"old.test", "www.test", "n000.test", "zz.test"}; len(names) != 32 || !slices.Equal(names[:4], want) {
		t.Errorf("Choose ordered %v, want 32 names starting with %v", names, want)
	}
	configured := []Candidate{{Want: Want{Name: "new.test"}}}
	if Choose(configured, log, 90) != 0 || Choose(configured, log, 32) != -1 || len(Recent(log, noon().Add(time.Hour))) != 0 {
		t.Error("want Choose to allow a configured name under a limit of 90 but not of 32, and the orders to expire after an hour")
	}
}

func TestOnlyHostNamesBecomeFiles(t *testing.T) {
	long := strings.Repeat("abc.", 62) + "test"
	for name, want := range map[string]bool{"a.test": true, "xn--a_1": true, long: true, "": false, "*.a": false, "../a": false, "a/b": false,
		"a..b": false, "A.test": false, "10.0.0.1": false, "::1": false, "a\n": false, "a/a": false} {
		if IsName(name) != want {
			t.Errorf("IsName(%q) = %v, want %v", name, !want, want)
		}
	}
	if file := FileName(long); len(file) > 210 || file == FileName(long+"x") {
		t.Errorf("FileName of a long name = %q, want at most 210 bytes, and distinct from that of a similar name", file)
	}
}

func TestMessagesNeedTheSecretAndTheirRequest(t *testing.T) {
	s, _ := NewSealer(core.Secret("balancers"), "c")
	other, _ := NewSealer(core.Secret("gossip"), "c")
	m := &Message{Account: &Account{Key: []byte("private")}, Challenge: &Challenge{Name: "private"}}
	request := s.Seal(&Message{}, Nonce{1}, nil)
	later := s.Seal(&Message{}, Nonce{2}, nil)
	response := s.Seal(m, Nonce{3}, request)
	if got, err := s.Open(response, request); err != nil || !reflect.DeepEqual(got, m) || bytes.Contains(response, []byte("private")) {
		t.Errorf("Open = %+v, %v; want %+v, and no plaintext in the sealed message", got, err, m)
	}
	for _, c := range []struct {
		s               *Sealer
		sealed, request []byte
	}{{other, request, nil}, {nil, request, nil}, {s, response, later}, {s, response, nil}, {s, nil, request}, {s, response[:20], request}} {
		if _, err := c.s.Open(c.sealed, c.request); !errors.Is(err, ErrOtherKey) {
			t.Errorf("Open(%+v) = %v, want ErrOtherKey", c, err)
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(issued("a.test", noon()).Encode())
	f.Add((&Record{Name: "a"}).Begin(noon(), ca()).Fail(noon(), Failure{Reason: "two\nlines", Pause: time.Hour}).Encode())
	f.Fuzz(func(t *testing.T, file []byte) {
		r, err := Decode(file)
		if err != nil || len(file) > MaxRecord/8 {
			return
		}
		r.Certificate()
		if again, err := Decode(r.Encode()); err != nil || !bytes.Equal(again.Encode(), r.Encode()) || strings.ContainsAny(FileName(r.Name), "/\x00") {
			t.Fatalf("round trip of %+v = %+v, %v; want the same record and a safe file name", r, again, err)
		}
	})
}
