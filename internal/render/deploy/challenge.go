package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/render"
)

// oldWorkersStop is how long the workers from before a reload may still accept connections. nginx
// signals them 100 ms after it has started the new ones.
const oldWorkersStop = 300 * time.Millisecond

// challengeRule describes the rule for HTTP-01 challenges that a program has loaded.
type challengeRule struct {
	thumbprint string
	since      time.Time
}

// answersChallenges reports whether the program r must answer HTTP-01 challenges.
func answersChallenges(cfg *core.Config, r *core.Render) bool {
	var needed, reachable bool
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		needed = needed || (l.TLS != nil && l.TLS.ACME != nil && l.TLS.ACME.Challenge != "tls-alpn-01")
		reachable = reachable || (render.AnswersChallenges(l) && slices.Contains(r.Listeners, l.Name))
	}
	return needed && reachable
}

// AwaitChallengeRule waits until all programs that serve an HTTP listener without TLS answer the
// challenges of the account with the given thumbprint.
func (f *Files) AwaitChallengeRule(ctx context.Context, thumbprint string) error {
	tick := time.NewTicker(pollEvery / 5)
	defer tick.Stop()
	for {
		late := f.withoutRule(thumbprint)
		if late == "" {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%s has not loaded the file that answers the challenge: %w", late, ctx.Err())
		}
	}
}

// withoutRule returns the name of a program that does not answer the account's challenges yet, or "".
func (f *Files) withoutRule(thumbprint string) string {
	cfg := f.o.Config()
	targets := *f.targets.Load()
	for _, r := range cfg.Render {
		ready := func(t *target) bool {
			rule := t.rule.Load()
			return t.isFor(r) && rule != nil && rule.thumbprint == thumbprint && time.Since(rule.since) >= oldWorkersStop
		}
		if answersChallenges(cfg, &r) && !slices.ContainsFunc(targets, ready) {
			return r.Name
		}
	}
	return ""
}

// publishRule records that the program has loaded the rule of the wanted configuration.
func (t *target) publishRule() {
	thumbprint := t.machine.Automatic.Thumbprint
	if was := t.rule.Load(); was == nil || was.thumbprint != thumbprint {
		t.rule.Store(&challengeRule{thumbprint, time.Now()})
	}
}
