package lookup

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

type fixture struct {
	*Client
	at           *core.Lookup
	clock, count atomic.Int64
}

func start(t *testing.T, h http.HandlerFunc) *fixture {
	f := &fixture{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.count.Add(1); h(w, r) }))
	f.at = &core.Lookup{URL: s.URL + "/{key}?token=secret", Timeout: time.Minute, Cache: time.Hour}
	f.Client = New(t.Context(), slog.New(slog.DiscardHandler), func() time.Duration { return time.Duration(f.clock.Load()) })
	t.Cleanup(func() { f.Wait(); s.Close() })
	return f
}

// resolve looks up a value as an engine does, and then waits for background calls to finish.
func (f *fixture) resolve(value string) Answer {
	a, ok := f.Cached(f.at, value)
	if !ok {
		f.Lookup(f.at, value, func(got Answer) { a = got })
	}
	f.running.Wait()
	return a
}

func TestResultIsCachedRefreshedAndExpired(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	var reply atomic.Value
	f := start(t, func(w http.ResponseWriter, _ *http.Request) {
		if status, ok := map[any]int{"fails": 500, "": 404}[reply.Load()]; ok {
			w.WriteHeader(status)
		}
		io.WriteString(w, reply.Load().(string))
	})
	for i, step := range []struct {
		after       time.Duration
		reply, want string
		calls       int64
	}{
		{0, "fails", "fails", 1}, {0, "a", "fails", 0}, {retryAfter, "a", "a", 1}, {time.Minute, "b", "a", 0},
		{59 * time.Minute, "b", "a", 1}, {0, "c", "b", 0}, // renewed in the background
		{2 * time.Hour, "c", "c", 1}, {100 * time.Hour, "fails", "c", 1}, {0, "fails", "c", 0},
		{time.Minute, "", "", 1}, {time.Minute, "d", "", 0},
	} {
		f.clock.Add(int64(step.after))
		reply.Store(step.reply)
		a := f.resolve("m1")
		if a.Err != nil {
			a.Group = "fails"
		}
		if calls := f.count.Swap(0); a.Group != step.want || calls != step.calls {
			t.Errorf("step %d: lookup = %+v after %d calls to the service, want group %q after %d", i, a, calls, step.want, step.calls)
		}
	}
	if n := testing.AllocsPerRun(100, func() { f.Cached(f.at, "m1") }); n > 0 {
		t.Errorf("Cached: %v allocations, want 0", n)
	}
}

func TestServiceCountsAsFailingUntilItRespondsOrIsUnused(t *testing.T) {
	f := start(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/bad") {
			w.WriteHeader(500)
		}
		io.WriteString(w, "a")
	})
	f.resolve("bad1")
	f.clock.Add(int64(time.Minute))
	f.resolve("bad2")
	if got := f.Failures(); len(got) != 1 || got[0].Since != 0 || strings.Contains(fmt.Sprint(got), "secret") {
		t.Errorf("Failures() after two failed calls = %v, want one entry, dated from the first call and without the URL's secret", got)
	}
	if f.resolve("good"); len(f.Failures()) > 0 {
		t.Errorf("Failures() after a successful call = %v, want none", f.Failures())
	}
	f.resolve("bad3")
	if f.clock.Add(int64(failureMemory)); len(f.Failures()) > 0 {
		t.Errorf("Failures() after failureMemory without calls = %v, want none", f.Failures())
	}
}

func TestInvalidResponsesFailTheLookup(t *testing.T) {
	elsewhere := start(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "wrong") })
	f := start(t, func(w http.ResponseWriter, r *http.Request) {
		if to := map[string]string{"/away": elsewhere.at.URL, "/loop": "/loop", "/near": "/good"}[r.URL.Path]; to != "" {
			http.Redirect(w, r, to, http.StatusFound)
		} else if r.URL.Path == "/slow" {
			<-r.Context().Done()
		}
		io.WriteString(w, map[string]string{"/good": "acme", "/lines": "a\nb", "/long": strings.Repeat("x", maxGroup+1)}[r.URL.Path])
	})
	if a := f.resolve("near"); a.Group != "acme" {
		t.Errorf("lookup with a redirect on the same host = %+v, want group acme", a)
	}
	for _, value := range []string{"away", "loop", "empty", "lines", "long", "slow"} {
		if value == "slow" {
			f.at.Timeout = 10 * time.Millisecond
		}
		if a := f.resolve(value); a.Err == nil || strings.Contains(a.Err.Error(), "secret") {
			t.Errorf("lookup of %q = %+v, want an error without the URL's secret", value, a)
		}
	}
}

func TestBoundedNumberOfClientsShareOneCall(t *testing.T) {
	open := make(chan struct{})
	f := start(t, func(w http.ResponseWriter, _ *http.Request) { <-open; io.WriteString(w, "acme") })
	var served, refused int
	for range maxWaiting + 1 {
		f.Lookup(f.at, "m1", func(a Answer) {
			if a.Err == errBusy {
				refused++
			} else if a.Group == "acme" {
				served++
			}
		})
	}
	close(open)
	f.running.Wait()
	if served != maxWaiting || refused != 1 || f.count.Load() != 1 || f.waiting+len(f.calls)+len(f.callsTo) != 0 {
		t.Errorf("%d served, %d refused, %d calls, %d entries left; want %d, 1, 1, 0", served, refused, f.count.Load(), f.waiting+len(f.calls)+len(f.callsTo), maxWaiting)
	}
	f.callsTo[f.at.URL] = maxCalls
	f.clock.Add(int64(2 * time.Hour))
	if known, other := f.resolve("m1"), f.resolve("m2"); known.Group != "acme" || other.Err != errBusy {
		t.Errorf("at the limit of calls: cached value gives %+v, new value %+v; want group acme and errBusy", known, other)
	}
}

func TestValuesAreEscapedInURL(t *testing.T) {
	for _, c := range [][3]string{
		{"/g/{key}", "a/b c?#%+\n", "/g/a%2Fb%20c%3F%23%25%2B%0A"}, {"/g#x", "a&b=", "/g?key=a%26b%3D"}, {"/g?t=1", "{key}", "/g?t=1&key=%7Bkey%7D"},
		{"/g?id={key}", "..", "/g?id=.."}, {"/g/{key}", "..", ""}, {"/g/{key}", "../x", ""}, {"/g/{key}", "", ""},
	} {
		if got, ok := urlFor(c[0], c[1]); got != c[2] || ok != (got != "") {
			t.Errorf("urlFor(%q, %q) = %q, %v; want %q, %v", c[0], c[1], got, ok, c[2], c[2] != "")
		}
	}
}

func TestUnlistedValuesUseOneEntryOfFullCacheSet(t *testing.T) {
	c := newCache(1)
	for i := range uint64(100) {
		e := &entry{id: id{i}, due: time.Duration(i)}
		if i < setSize {
			e.group = "acme"
		}
		c.put(e)
	}
	for i := range uint64(100) {
		if kept := c.find(id{i}) != nil; kept != ((i > 0 && i < setSize) || i == 99) {
			t.Errorf("entry %d is in the cache: got %v, want %v", i, kept, !kept)
		}
	}
}
