package basicauth

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"roost/internal/core"
)

// hashTime is how long a hash takes on the fake clock.
const hashTime = 100 * time.Millisecond

// fixture runs a Checker with one worker on a fake clock.
type fixture struct {
	*Checker
	t    *testing.T
	file string
	stop context.CancelFunc

	mu     sync.Mutex
	hashed []string // the hashes that passwords were compared with
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Checker: New(Options{Log: slog.New(slog.DiscardHandler), Workers: 1}), t: t, file: filepath.Join(t.TempDir(), "users")}
		f.cpuTime = func() time.Duration { return time.Duration(time.Now().UnixNano()) }
		f.compare = func(hash, password []byte) error {
			f.mu.Lock()
			f.hashed = append(f.hashed, string(hash))
			f.mu.Unlock()
			time.Sleep(hashTime)
			if bytes.HasPrefix(password, []byte("guess")) { // saves real time in floods
				return bcrypt.ErrMismatchedHashAndPassword
			}
			return bcrypt.CompareHashAndPassword(hash, password)
		}
		f.write(line(t, "ann", "secret") + line(t, "bob", "other"))
		var ctx context.Context
		ctx, f.stop = context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { f.Run(ctx) })
		defer running.Wait()
		defer f.stop()
		test(t, f)
	})
}

func line(t testing.TB, name, password string) string {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	return name + ":" + string(hash) + "\n"
}

func basic(credentials string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
}

func (f *fixture) write(text string) {
	if err := os.WriteFile(f.file, []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
	f.Load([]string{f.file})
}

func (f *fixture) request(client int, credentials string) Request {
	return Request{f.file, basic(credentials), netip.AddrFrom4([4]byte{10, 0, byte(client >> 8), byte(client)})}
}

func (f *fixture) start(client int, credentials string) <-chan Result {
	result := make(chan Result, 1)
	f.Check(f.request(client, credentials), func(r Result) { result <- r })
	return result
}

func (f *fixture) expect(client int, credentials string, want Verdict) {
	f.t.Helper()
	name, _, _ := strings.Cut(credentials, ":")
	if want != Granted {
		name = ""
	}
	if got := <-f.start(client, credentials); got != (Result{want, name}) {
		f.t.Fatalf("Check(%q) = %+v, want %+v", credentials, got, Result{want, name})
	}
}

func (f *fixture) hashes() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.hashed)
}

func (f *fixture) problems() []core.UsersProblem {
	var s core.Status
	f.Describe(&s)
	return s.UsersProblems
}

func TestOnlyAUsersOwnPasswordIsGranted(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		long := strings.Repeat("x", maxPassword)
		f.write(line(t, "ann", "secret") + line(t, "bob", "a:ü") + line(t, "long", long))
		for range 2 { // with an empty cache, and with a full one
			f.expect(1, "ann:secret", Granted)
			f.expect(1, "bob:a:ü", Granted)
			f.expect(1, "long:"+long+"ignored by bcrypt", Granted)
			for _, wrong := range []string{"ann:a:ü", "ann:", "ann:secre", "ann:secret ", "Ann:secret", ":secret", "eve:secret", "eve:a:ü", "long:" + long[1:]} {
				f.expect(1, wrong, Wrong)
			}
			f.expect(1, "ann:secret\x00secret", Missing)
			f.expect(1, "ann", Missing)
		}
	})
}

func TestConcurrentAndLaterRequestsShareOneHash(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var results []<-chan Result
		for range 200 {
			results = append(results, f.start(1, "ann:secret"))
		}
		for _, result := range results {
			if got := <-result; got.Verdict != Granted {
				t.Fatalf("Check with the right password = %+v, want Granted", got)
			}
		}
		f.Reload()
		if got, ok := f.Known(f.request(1, "ann:secret")); !ok || got.Verdict != Granted {
			t.Errorf("Known after a reload = %+v, %v; want Granted, true", got, ok)
		}
		if _, ok := f.Known(f.request(2, "ann:secret")); ok {
			t.Error("another client can test passwords against the cache without waiting for its turn")
		}
		f.expect(2, "ann:secret", Granted)
		if f.hashes() != 1 {
			t.Errorf("the password was hashed %d times, want 1", f.hashes())
		}
	})
}

func TestChangesToTheFileOverrideTheCache(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.expect(1, "ann:secret", Granted)
		f.expect(1, "bob:other", Granted)
		f.write(line(t, "ann", "new"))
		f.expect(1, "ann:secret", Wrong)
		f.expect(1, "bob:other", Wrong)
		f.expect(1, "ann:new", Granted)

		f.write("ann:{SHA}abc\n" + line(t, "bob", "other"))
		f.expect(1, "ann:new", Wrong)
		f.expect(1, "bob:other", Granted)
		if p := f.problems(); len(p) != 1 || p[0].Unreadable || !strings.HasPrefix(p[0].Reason, "line 1: ") {
			t.Errorf("problems with an invalid line = %+v, want one about line 1 of a readable file", p)
		}

		os.Remove(f.file)
		f.Reload()
		f.expect(1, "bob:other", Unavailable)
		if p := f.problems(); len(p) != 1 || !p[0].Unreadable {
			t.Errorf("problems with a missing file = %+v, want one that is Unreadable", p)
		}

		f.write("")
		f.expect(1, "bob:other", Wrong)
		if p := f.problems(); p != nil {
			t.Errorf("problems with an empty file = %+v, want none", p)
		}
		f.Load(nil)
		time.Sleep(retiredFor)
		f.expect(1, "bob:other", Unavailable)
	})
}

func TestChecksInProgressSurviveARenamedFile(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		result := f.start(1, "ann:secret")
		renamed := []string{f.file + ".new"}
		if err := os.Rename(f.file, renamed[0]); err != nil {
			t.Fatal(err)
		}
		f.Add(renamed)
		f.Load(renamed)
		f.Reload()
		if got := <-result; got.Verdict != Granted || len(f.Files()) != 1 {
			t.Errorf("result = %+v with the files %q, want Granted and only the new file", got, f.Files())
		}
	})
}

func TestUserRemovedDuringTheHashIsRefused(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		result := f.start(1, "ann:secret")
		synctest.Wait()
		f.write(line(t, "bob", "other"))
		if got := <-result; got.Verdict != Wrong {
			t.Errorf("Check for a user who was removed during the hash = %+v, want Wrong", got)
		}
	})
}

func TestCacheEntryCoversOneIPv6Network(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.request(1, "ann:secret")
		r.Client = netip.MustParseAddr("2001:db8::1")
		checked := make(chan Result, 1)
		f.Check(r, func(result Result) { checked <- result })
		<-checked
		for client, want := range map[string]bool{"2001:db8::8000:0:0:2": true, "2001:db8:0:1::1": false} {
			r.Client = netip.MustParseAddr(client)
			if _, got := f.Known(r); got != want {
				t.Errorf("Known for %s after a login from 2001:db8::1 = %t, want %t", client, got, want)
			}
		}
	})
}

func TestUnknownUserIsComparedWithAFixedHashFromTheFile(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for i := range 20 {
			f.expect(i, fmt.Sprint("eve:guess", i), Wrong)
		}
		text, _ := os.ReadFile(f.file)
		for _, hash := range f.hashed {
			if len(f.hashed) != 20 || hash != f.hashed[0] || !strings.Contains(string(text), hash) {
				t.Fatalf("an unknown user's passwords were compared with %q, want 20 times the same hash from the file", f.hashed)
			}
		}
	})
}

func TestKnownDoesNotAllocate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "users")
	name := strings.Repeat("n", 255)
	if err := os.WriteFile(file, []byte(line(t, name, "secret")), 0o600); err != nil {
		t.Fatal(err)
	}
	c := New(Options{Workers: 1})
	c.Load([]string{file})
	c.verify(&job{id: jobID{file: file}, client: networkOf(netip.Addr{}), name: []byte(name), password: []byte("secret")})
	for field, want := range map[string]Verdict{basic(name + ":secret"): Granted, basic("eve:x"): Missing, "Basic !": Missing, "": Missing} {
		var got Result
		if n := testing.AllocsPerRun(20, func() { got, _ = c.Known(Request{File: file, Authorization: field}) }); n != 0 || got.Verdict != want {
			t.Errorf("Known(%q) = %+v with %v allocations, want verdict %v and 0 allocations", field, got, n, want)
		}
	}
}

func FuzzParseCredentials(f *testing.F) {
	for _, seed := range []string{basic("a:b"), "bAsIc   YTpi", "Basic YTo", "Bearer YTpi", basic("a:" + strings.Repeat("b", maxCredentials))} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, field string) {
		var buf, other [maxCredentials]byte
		name, password, ok := parseCredentials(&buf, field)
		if !ok {
			return
		}
		name2, password2, ok := parseCredentials(&other, basic(string(name)+":"+string(password)))
		if !ok || !bytes.Equal(name, name2) || !bytes.Equal(password, password2) || !strings.HasPrefix(strings.ToLower(field), "basic ") {
			t.Fatalf("parseCredentials(%q) = %q, %q; want a Basic field whose credentials survive a round trip", field, name, password)
		}
	})
}
