package etcdstore

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/machine/clocktest"
	"roost/internal/machine/waittest"
	"roost/internal/store"
	"roost/internal/store/etcdtest"
)

// back waits until the store can be read again, and returns its edits.
func back(t *testing.T, d *database) (e *core.Edits) {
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

// fails checks what a failure says.
func fails(t *testing.T, err error, kind store.Kind, says string) {
	t.Helper()
	if _, ok := errors.AsType[*store.Error](err); !ok || store.KindOf(err) != kind || !strings.Contains(err.Error(), says) {
		t.Errorf("%v; want one of kind %s that says %q", err, kind, says)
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
				fails(t, err, store.Unavailable, "no etcd endpoint is responding")
				break
			}
			now, acked = next, next
		}
		crash.Wait()
		e.Restart()
		now = back(t, d)
		if now.Rev != acked.Rev && now.Rev != acked.Rev+1 {
			t.Fatalf("it is at revision %d, %d was acknowledged", now.Rev, acked.Rev)
		}
	}
	t.Logf("%d saves", now.Rev)
}

func TestEtcdHangs(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	d := openAt(t, e.URL())
	save(t, d, nil, pins(1, 1))
	e.Pause()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := d.Save(ctx, pins(1, 1), pins(2, 1)); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Save returned %v, want the context's error", err)
	}
	_, err := d.Peek(t.Context())
	fails(t, err, store.Unavailable, "responding")
	e.Resume()
	if e := back(t, d); e.Rev != 1 {
		t.Errorf("it is at revision %d", e.Rev)
	}
}

func TestCallReturnsAtTheCallersDeadline(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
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

func TestAClusterLosesMembers(t *testing.T) {
	t.Parallel()
	all := etcdtest.StartCluster(t, 3)
	d := openAt(t, all[0].URL(all[1:]...))
	edits := pins(1, 1)
	save(t, d, nil, edits)
	all[0].Pause()
	for range 4 { // members are asked in turn
		next := pins(edits.Rev+1, 1)
		begin := time.Now()
		save(t, d, edits, next)
		edits = next
		t.Logf("with one member that hangs it takes %v", time.Since(begin))
	}
	all[0].Resume()
	all[1].Kill()
	all[2].Kill()
	d.client.current = 0              // the others are asked after it, and do not answer: its own answer is what people are told
	waittest.Until(t, func() string { // until the last member has noticed that it is alone
		_, err := d.Load(t.Context())
		if err == nil || !strings.Contains(err.Error(), "no majority") {
			return fmt.Sprintf("without a majority, Load returns %v", err)
		}
		fails(t, err, store.Unavailable, "start the members")
		return ""
	})
	all[1].Restart()
	if e := back(t, d); e.Rev != edits.Rev {
		t.Errorf("it is at revision %d, want %d", e.Rev, edits.Rev)
	}
	save(t, d, edits, pins(edits.Rev+1, 1))
}

func TestEtcdIsFull(t *testing.T) {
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
	fails(t, err, store.Full, "etcdctl alarm disarm")
	if got := back(t, d); got.Rev != now.Rev {
		t.Errorf("it is at revision %d, want %d", got.Rev, now.Rev)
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
	ask(t, d, "kv/compaction", map[string]any{"revision": fmt.Sprint(v.rev), "physical": true}, &struct{}{})
	ask(t, d, "maintenance/defragment", struct{}{}, &struct{}{})
	ask(t, d, "maintenance/alarm", struct{}{}, &on)
	for _, a := range on.Alarms {
		a.Action = "DEACTIVATE"
		ask(t, d, "maintenance/alarm", a, &struct{}{})
	}
	save(t, d, now, pins(now.Rev+1, 1))
}

// needPasswords makes two users, and lets etcd refuse everybody else.
func needPasswords(t *testing.T, d *database) {
	t.Helper()
	ask(t, d, "auth/user/add", login{"root", "pass%word"}, &struct{}{})
	ask(t, d, "auth/user/grant", map[string]string{"user": "root", "role": "root"}, &struct{}{})
	ask(t, d, "auth/user/add", login{"stranger", "pass%word"}, &struct{}{})
	ask(t, d, "auth/enable", struct{}{}, &struct{}{})
}

func TestPasswords(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	needPasswords(t, openAt(t, e.URL()))
	with := func(user string) string { return strings.Replace(e.URL(), "//", "//"+user, 1) }
	d := openAt(t, with("root:pass%25word@"))
	save(t, d, nil, pins(1, 1))
	d.client.token = "over" // as after five minutes without a call
	save(t, d, pins(1, 1), pins(2, 1))
	save(t, openAt(t, with("root:pass%word@")), pins(2, 1), pins(3, 1)) // as people type it
	for user, says := range map[string]string{
		"":                      "a user and a password",
		"root:wrongword@":       "a user and a password",
		"stranger:pass%25word@": "read and write all keys under /roost/",
		"root:pass%word%40@":    "%25",
		"root@":                 "without a password",
	} {
		_, err := Open(t.Context(), with(user))
		fails(t, err, store.Unavailable, says)
		if strings.Contains(err.Error(), "word@") || strings.Contains(err.Error(), "wrongword") {
			t.Errorf("the password is in: %v", err)
		}
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca, dir := pkitest.New(t, "etcd"), t.TempDir()
	file := func(name string, pem []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, pem, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	leaf := ca.Issue(t, nil, "127.0.0.1")
	caFile, cert, key := file("ca", ca.PEM), file("cert", leaf.PEM), file("key", leaf.KeyPEM)
	e := etcdtest.Start(t, "--cert-file="+cert, "--key-file="+key, "--trusted-ca-file="+caFile, "--client-cert-auth")
	d := openAt(t, e.URL()+"?ca="+caFile+"&cert="+cert+"&key="+key)
	save(t, d, nil, pins(1, 1))
	_, err := Open(t.Context(), strings.Replace(e.URL(), "etcd", "etcds", 1))
	fails(t, err, store.Unavailable, "certificate")

	// etcd's gateway takes no users from certificates, and refuses those that name one.
	needPasswords(t, d)
	_, err = d.Load(t.Context())
	fails(t, err, store.Unavailable, "without a common name")
	nameless := ca.Issue(t, func(c *x509.Certificate) { c.Subject.CommonName = "" }, "127.0.0.1")
	cert, key = file("cert2", nameless.PEM), file("key2", nameless.KeyPEM)
	d = openAt(t, strings.Replace(e.URL(), "//", "//root:pass%25word@", 1)+"?ca="+caFile+"&cert="+cert+"&key="+key)
	save(t, d, pins(1, 1), pins(2, 1))
}

func TestMissingGatewayIsReported(t *testing.T) {
	t.Parallel()
	_, err := Open(t.Context(), etcdtest.Start(t, "--enable-grpc-gateway=false").URL())
	fails(t, err, store.Unavailable, "--enable-grpc-gateway")
}

func TestTimeoutOfTheFirstTryDoesNotHideALaterError(t *testing.T) {
	t.Parallel()
	d, tries := openAt(t, etcdtest.Start(t).URL()), 0
	err := d.call(t.Context(), "read", func(context.Context) error {
		if tries++; tries == 1 {
			return context.DeadlineExceeded
		}
		return errors.New("unknown certificate authority")
	})
	fails(t, err, store.Unavailable, "certificate")
}
