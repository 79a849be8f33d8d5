package etcdstore

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/store"
	"roost/internal/store/etcdtest"
	"roost/internal/testkit/waittest"
)

// awaitLoad waits until the store can be read again, and returns its edits.
func awaitLoad(t *testing.T, d *database) (e *core.Edits) {
	t.Helper()
	waittest.Until(t, func() string {
		var err error
		if e, err = d.Load(t.Context()); err != nil {
			return err.Error()
		}
		return ""
	})
	return e
}

// wantError checks an error's kind and text.
func wantError(t *testing.T, err error, kind store.Kind, wantText string) {
	t.Helper()
	if _, ok := errors.AsType[*store.Error](err); !ok || store.KindOf(err) != kind || !strings.Contains(err.Error(), wantText) {
		t.Errorf("error = %v, want kind %s and the text %q", err, kind, wantText)
	}
}

func TestRecoversAfterEtcdRestart(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	d := openAt(t, e.URL())
	now := &core.Edits{}
	rounds := 3
	if testing.Short() {
		rounds = 1
	}
	for round := range rounds {
		acked := now
		var crash sync.WaitGroup
		crash.Go(func() {
			time.Sleep(time.Duration(50+100*round) * time.Millisecond) // varies the point at which a save is interrupted
			e.Kill()
		})
		for {
			next := pins(now.Rev+1, 300)
			if err := d.Save(t.Context(), now, next); err != nil {
				wantError(t, err, store.Unavailable, "no etcd endpoint is responding")
				break
			}
			now, acked = next, next
		}
		crash.Wait()
		e.Restart()
		now = awaitLoad(t, d)
		if now.Rev != acked.Rev && now.Rev != acked.Rev+1 {
			t.Fatalf("revision after the restart = %d, want the acknowledged %d or the next", now.Rev, acked.Rev)
		}
	}
	t.Logf("%d saves", now.Rev)
}

func TestCallsTimeOutWhileEtcdHangs(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	d := openAt(t, e.URL())
	save(t, d, nil, pins(1, 1))
	e.Pause()
	d.minTimeout = 0
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := d.Save(ctx, pins(1, 1), pins(2, 1)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Save returned %v, want the context's error", err)
	}
	_, err := d.Peek(t.Context())
	wantError(t, err, store.Unavailable, "responding")
	e.Resume()
	d.minTimeout = waittest.HangTimeout
	if e := awaitLoad(t, d); e.Rev != 1 {
		t.Errorf("revision after etcd resumed = %d, want 1", e.Rev)
	}
}

func TestCallReturnsAtTheCallersDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const deadline = firstTimeout / 10
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		begin := time.Now()
		err := new(database).call(ctx, "save", func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if took := time.Since(begin); !errors.Is(err, context.DeadlineExceeded) || took != deadline {
			t.Errorf("call returned %v after %v, want a timeout after %v", err, took, deadline)
		}
	})
}

func TestStoreWorksOnlyWithQuorum(t *testing.T) {
	t.Parallel()
	all := etcdtest.StartCluster(t, 3)
	d := openAt(t, all[0].URL(all[1:]...))
	edits := pins(1, 1)
	save(t, d, nil, edits)
	others := openAt(t, all[1].URL(all[2]))
	others.minTimeout = 0
	all[0].Pause()
	awaitLoad(t, others)      // a real election can take any time; see TestCallRetriesDuringElection
	d.minTimeout = maxTimeout // the attempt at the hung member has to end
	for range 4 {             // the client tries the members in turn
		next := pins(edits.Rev+1, 1)
		begin := time.Now()
		save(t, d, edits, next)
		edits = next
		t.Logf("Save with one hung member took %v", time.Since(begin))
	}
	all[0].Resume()
	all[1].Kill()
	all[2].Kill()
	d.client.current = 0              // the dead members are tried last, but the surviving member's error must be reported
	waittest.Until(t, func() string { // until the last member has noticed that it is alone
		_, err := d.Load(t.Context())
		if err == nil || !strings.Contains(err.Error(), "no majority") {
			return fmt.Sprintf("without a majority, Load returns %v", err)
		}
		wantError(t, err, store.Unavailable, "start the members")
		return ""
	})
	all[1].Restart()
	d.minTimeout = waittest.HangTimeout
	if e := awaitLoad(t, d); e.Rev != edits.Rev {
		t.Errorf("revision after the quorum returned = %d, want %d", e.Rev, edits.Rev)
	}
	save(t, d, edits, pins(edits.Rev+1, 1))
}

func TestFullEtcdIsReportedAndRecovers(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t, "--quota-backend-bytes", "8000000")
	d := openAt(t, e.URL())
	now := &core.Edits{}
	var err error
	for range 100 {
		next := pins(now.Rev+1, 1)
		next.Pools["fn"].Pins[0].Key = strings.Repeat("k", store.MaxValue/2)
		if err = d.Save(t.Context(), now, next); err != nil {
			break
		}
		now = next
	}
	wantError(t, err, store.Full, "etcdctl alarm disarm")
	if got := awaitLoad(t, d); got.Rev != now.Rev {
		t.Errorf("revision of the full store = %d, want %d", got.Rev, now.Rev)
	}
	v, err := d.get(t.Context(), "look")
	if err != nil {
		t.Fatal(err)
	}
	type alarm struct {
		Action string `json:"action"`
		Member string `json:"memberID"`
		Alarm  string `json:"alarm"`
	}
	var on struct {
		Alarms []alarm `json:"alarms"`
	}
	rawRequest(t, d, "kv/compaction", map[string]any{"revision": fmt.Sprint(v.rev), "physical": true}, &struct{}{})
	rawRequest(t, d, "maintenance/defragment", struct{}{}, &struct{}{})
	rawRequest(t, d, "maintenance/alarm", struct{}{}, &on)
	for _, a := range on.Alarms {
		a.Action = "DEACTIVATE"
		rawRequest(t, d, "maintenance/alarm", a, &struct{}{})
	}
	save(t, d, now, pins(now.Rev+1, 1))
}

// enableAuth creates two users and enables authentication.
func enableAuth(t *testing.T, d *database) {
	t.Helper()
	rawRequest(t, d, "auth/user/add", login{"root", "pass%word"}, &struct{}{})
	rawRequest(t, d, "auth/user/grant", map[string]string{"user": "root", "role": "root"}, &struct{}{})
	rawRequest(t, d, "auth/user/add", login{"stranger", "pass%word"}, &struct{}{})
	rawRequest(t, d, "auth/enable", struct{}{}, &struct{}{})
}

func TestPasswords(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	enableAuth(t, openAt(t, e.URL()))
	with := func(user string) string { return strings.Replace(e.URL(), "//", "//"+user, 1) }
	d := openAt(t, with("root:pass%25word@"))
	save(t, d, nil, pins(1, 1))
	d.client.token = "over" // an expired token, as after five idle minutes
	save(t, d, pins(1, 1), pins(2, 1))
	save(t, openAt(t, with("root:pass%word@")), pins(2, 1), pins(3, 1)) // without URL escaping
	for user, wantText := range map[string]string{
		"":                      "a user and a password",
		"root:wrongword@":       "a user and a password",
		"stranger:pass%25word@": "read and write all keys under /roost/",
		"root:pass%word%40@":    "%25",
		"root@":                 "without a password",
	} {
		_, err := tryOpen(t, with(user))
		wantError(t, err, store.Unavailable, wantText)
		if strings.Contains(err.Error(), "word@") || strings.Contains(err.Error(), "wrongword") {
			t.Errorf("the error reveals the password: %v", err)
		}
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca := pkitest.New(t, "etcd")
	dir := t.TempDir()
	file := func(name string, pem []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, pem, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	leaf := ca.Issue(t, nil, "127.0.0.1")
	caFile := file("ca", ca.PEM)
	cert := file("cert", leaf.PEM)
	key := file("key", leaf.KeyPEM)
	e := etcdtest.Start(t, "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+caFile, "--client-cert-auth")
	d := openAt(t, e.URL()+"?ca="+caFile+"&cert="+cert+"&key="+key)
	save(t, d, nil, pins(1, 1))
	_, err := tryOpen(t, strings.Replace(e.URL(), "etcd", "etcds", 1))
	wantError(t, err, store.Unavailable, "certificate")

	// etcd's gateway does not take users from certificates, and rejects certificates with a common name.
	enableAuth(t, d)
	_, err = d.Load(t.Context())
	wantError(t, err, store.Unavailable, "without a common name")
	nameless := ca.Issue(t, func(c *x509.Certificate) { c.Subject.CommonName = "" }, "127.0.0.1")
	cert = file("cert2", nameless.PEM)
	key = file("key2", nameless.KeyPEM)
	d = openAt(t, strings.Replace(e.URL(), "//", "//root:pass%25word@", 1)+"?ca="+caFile+"&cert="+cert+"&key="+key)
	save(t, d, pins(1, 1), pins(2, 1))
}

func TestMissingGatewayIsReported(t *testing.T) {
	t.Parallel()
	_, err := tryOpen(t, etcdtest.Start(t, "--enable-grpc-gateway=false").URL())
	wantError(t, err, store.Unavailable, "--enable-grpc-gateway")
}

func TestTimeoutOfTheFirstTryDoesNotHideALaterError(t *testing.T) {
	t.Parallel()
	d := openAt(t, etcdtest.Start(t).URL())
	handshakeTimeout := &url.Error{Op: "Post", URL: "https://etcd", Err: os.ErrDeadlineExceeded}
	for _, timeout := range []error{context.DeadlineExceeded, handshakeTimeout} {
		tries := 0
		err := d.call(t.Context(), "read", func(context.Context) error {
			if tries++; tries == 1 {
				return timeout
			}
			return errors.New("unknown certificate authority")
		})
		wantError(t, err, store.Unavailable, "certificate")
	}
}
