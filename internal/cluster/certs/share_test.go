package certs

import (
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/plan/catchup"
)

// FuzzSealedMessage passes its input to a balancer twice: as it is, like a member without the
// secret, and sealed, like a faulty balancer. The manager does not run, so it contacts no authority.
func FuzzSealedMessage(f *testing.F) {
	const directory = "https://127.0.0.1:1/dir"
	leaf := pkitest.New(f, "ca").Issue(f, nil, name)
	issued := (&renewal.Record{Name: name}).Succeed(time.Now(), directory, "", leaf.Cert, slices.Concat(leaf.PEM, leaf.KeyPEM))
	other := issued.Succeed(time.Now(), "other", "", leaf.Cert, issued.PEM)
	paused := issued.Begin(time.Now(), renewal.Target{Directory: directory}).Fail(time.Now(), renewal.Failure{Reason: "no", Pause: time.Hour})
	_, key, _ := newKey(false)
	for _, m := range []renewal.Message{
		{Want: map[string]renewal.Version{name: {}}, Records: [][]byte{issued.Encode(), paused.Encode(), other.Encode()}},
		{Account: &renewal.Account{Directory: directory, URL: "1", Key: key}},
		{Challenge: &renewal.Challenge{Type: alpnChallenge, Name: name, Token: "t", Response: "t.r"}},
	} {
		text, _ := json.Marshal(m)
		f.Add(text)
	}
	sealer, _ := renewal.NewSealer([]byte("k"), "")
	f.Fuzz(func(t *testing.T, text []byte) {
		// Without a directory, all files stay in m.unsaved, which is much faster.
		m := New(Options{Log: slog.New(slog.DiscardHandler), SetMissing: func(catchup.Kind, []catchup.Want) {}})
		m.Configure(settingsFor(&acmetest.Authority{Directory: directory}, "k", name))
		if response, err := m.Answer(t.Context(), text); response != nil || err != nil || len(m.records) > 0 || m.account != nil || m.pending() != nil {
			t.Fatalf("an unsealed message had an effect; response %q, error %v", response, err)
		}
		var in renewal.Message
		if json.Unmarshal(text, &in) != nil {
			return
		}
		request := sealer.Seal(&in, renewal.Nonce{}, nil)
		if response, err := m.Answer(t.Context(), request); err == nil {
			if _, err := sealer.Open(response, request); err != nil {
				t.Fatalf("the response cannot be opened: %v", err)
			}
		}
		m.Status()
		m.Thumbprint()
		for name, r := range m.records {
			if r.PEM != nil && m.Certificate(name) == nil {
				t.Errorf("the certificate for %s is stored, but not served", name)
			}
		}
		for file := range m.unsaved {
			if !filepath.IsLocal(file) || filepath.Base(file) != file {
				t.Errorf("the file %q is not in the directory", file)
			}
		}
	})
}

// A balancer joins the cluster before it applies its configuration.
func TestStartingPeerIsAskedAgainAndNotReportedForItsSecret(t *testing.T) {
	settings := settingsFor(&acmetest.Authority{Directory: "https://127.0.0.1:1/dir"}, "k", name)
	for _, c := range []struct {
		peerSettings  Settings
		wantNotShared int
	}{{settings, 0}, {Settings{}, 1}} {
		o := Options{Log: slog.New(slog.DiscardHandler), SetMissing: func(catchup.Kind, []catchup.Want) {}}
		peer := New(o)
		o.Call = func(ctx context.Context, _ core.MemberID, request []byte) ([]byte, error) {
			return peer.Answer(ctx, request)
		}
		m := New(o)
		m.Configure(settings)
		if err := m.Fetch(t.Context(), catchup.Fetch{From: "peer"}); err == nil || len(m.Status().NotShared) > 0 {
			t.Errorf("Fetch from a starting peer = %v, and NotShared = %v; want an error and no member", err, m.Status().NotShared)
		}
		peer.Configure(c.peerSettings)
		if err := m.Fetch(t.Context(), catchup.Fetch{From: "peer"}); err != nil || len(m.Status().NotShared) != c.wantNotShared {
			t.Errorf("Fetch from a configured peer = %v, and NotShared = %v; want no error and %d members", err, m.Status().NotShared, c.wantNotShared)
		}
	}
}
