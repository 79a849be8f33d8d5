package serve

import (
	"context"
	"crypto"
	"path/filepath"

	"roost/internal/cluster/certs"
	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/machine/listen"
	"roost/internal/plan/catchup"
)

// newCertificates returns the manager of automatic certificates. Listeners refer to it before the
// other components exist, but it uses those only once it is configured.
func (b *Balancer) newCertificates(cfg *core.Config) *certs.Manager {
	return certs.New(certs.Options{Dir: filepath.Join(cfg.State, "certificates"), Cluster: cfg.Cluster, Version: b.o.Version, Log: b.log,
		StoreSecret: func() []byte { return b.storeSecret },
		Unsaved:     b.unsaved,
		Leads:       b.leads,
		Peers:       func() []core.MemberID { return b.peers.Balancers() },
		Call: func(ctx context.Context, to core.MemberID, sealed []byte) ([]byte, error) {
			return b.certsTopic.Call(ctx, to, sealed)
		},
		Announce:   func(version []byte) { b.certsTopic.Publish(version) },
		SetMissing: func(kind catchup.Kind, wants []catchup.Want) { b.peers.SetMissing(kind, wants) },
		Changed:    func() { b.rendered.CertificatesChanged() },
		Prepare: func(ctx context.Context, thumbprint string) error {
			return b.rendered.AwaitChallengeRule(ctx, thumbprint)
		},
		Signer: func(key crypto.Signer) crypto.Signer { return listen.LimitSigner(key, b.engine.permits) }})
}

// certificatesFeature registers the topic by which balancers share certificates. Its requests and
// responses are sealed messages of package renewal.
func (b *Balancer) certificatesFeature() feature {
	b.certsTopic = b.peers.Register(peers.Topic{Name: "certificates", Answer: peers.Answerer(b.certs.Answer), Published: b.certs.Announced,
		Members: func(_ []core.Member, changed bool) {
			if changed {
				b.certs.MembersChanged()
			}
		}})
	b.peers.Replicate(catchup.Certificates, b.certs.Fetch)
	return feature{
		name:       "automatic certificates",
		configured: func(cfg *core.Config) { b.certs.Configure(certs.SettingsOf(cfg)) },
		run:        func(context.Context) error { return b.certs.Run(b.ending) }, // no orders during the drain
		describe:   func(s *core.Status) { s.ACME = b.certificateStatus() },
	}
}

// leads reports whether this process decides for the cluster.
func (b *Balancer) leads() bool {
	if b.acceptsChanges() != nil {
		return false
	}
	m := b.control.Status().Members
	return b.peers.Alone() || (m.Leader != "" && m.Leader == m.Self)
}

// certificateStatus returns nil if no listener has automatic certificates.
func (b *Balancer) certificateStatus() *core.ACMEStatus {
	shared := b.certs.Status()
	if shared == nil {
		return nil
	}
	s := *shared
	s.Thumbprint = b.certs.Thumbprint()
	return &s
}
