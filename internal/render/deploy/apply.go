package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"roost/internal/core"
)

// apply puts the wanted configuration into effect. On failure, the program keeps the previous one.
func (t *target) apply(ctx context.Context) {
	mayReload := t.pace.allows(t.wanted.Mark, t.conf.Interval, time.Now())
	if !mayReload && (t.applied == nil || t.applied.Mark != t.wanted.Mark || t.status.Problem != "") {
		return
	}
	if err := t.file.setHasSecrets(t.wanted.HasSecrets); err != nil {
		t.rollBack(err)
		return
	}
	p := newProgram(t.conf, os.Geteuid() == 0)
	loaded := t.isLoaded(ctx, p)
	changed := !t.file.isGood(t.wanted.Text)
	if changed || !loaded {
		err := t.writeOwnFiles()
		if err == nil {
			err = t.file.try(t.wanted.Text)
		}
		if err == nil {
			err = p.test(ctx)
		}
		if err != nil {
			t.rollBack(err)
			return
		}
	}
	var socketErr error
	if loaded {
		socketErr = p.setServers(ctx, t.wanted)
	}
	if !loaded || (changed && socketErr != nil) {
		if !t.reload(ctx, p) {
			return
		}
		t.log.Info("rendered file applied", "reloaded", true)
	} else if changed {
		t.status.Updates++
		t.log.Info("rendered file applied", "reloaded", false)
	}
	commitErr := t.file.commit(t.wanted.Text, t.machine.TLSVersion)
	if commitErr == nil {
		t.removeOldLists()
	}
	t.succeed(errors.Join(socketErr, commitErr))
}

// isLoaded reports whether the program can serve the wanted configuration without a reload.
func (t *target) isLoaded(ctx context.Context, p *program) bool {
	switch {
	case t.applied != nil:
		return t.applied.Mark == t.wanted.Mark
	case p.reportsMark(t.wanted):
		return p.checkServing(ctx, t.wanted) == nil
	}
	return t.file.isGood(t.wanted.Text) && t.file.hasTLSVersion(t.machine.TLSVersion) // trust the state left by the previous process
}

// reload makes the program load the file that is unverified, and reports whether it is now serving
// with it.
func (t *target) reload(ctx context.Context, p *program) bool {
	defer func() { t.pace.last = time.Now() }()
	if err := t.file.beginReload(); err != nil {
		t.rollBack(err)
		return false
	}
	before := t.applied
	t.applied = nil
	if err := p.run(ctx, p.Reload); err != nil {
		if errors.Is(err, errPermission) || p.isDown(ctx, t.wanted, before) {
			t.fail(core.RenderWaiting, errors.Join(fmt.Errorf("the tested file waits until %s is reloaded or started: %w", t.name, err), t.file.removeMarker()))
		} else {
			t.rollBack(err)
		}
		return false
	}
	t.status.Reloads++
	err := p.awaitServing(ctx, t.wanted)
	if err == nil {
		t.pace.reloaded(t.wanted.Mark, time.Now())
		return true
	}
	undone := t.file.restore()
	if undone == nil {
		t.status.Reloads++
		undone = p.run(ctx, p.Reload)
	}
	t.fail(core.RenderFailed, errors.Join(fmt.Errorf("the new file was rolled back after the reload: %w", err), undone))
	return false
}

func (t *target) rollBack(why error) {
	t.fail(core.RenderFailed, errors.Join(fmt.Errorf("keeping the previous file: %w", why), t.file.restore()))
}

// audit checks that the file and the running program still match the wanted configuration.
func (t *target) audit(ctx context.Context) {
	t.auditedAt = time.Now()
	if !fileEquals(t.file.path, t.wanted.Text) {
		t.log.Warn("rendered file was modified externally; rewriting it")
		t.applied = nil
		return
	}
	p := newProgram(t.conf, os.Geteuid() == 0)
	if p.reportsMark(t.wanted) {
		if err := p.checkServing(ctx, t.wanted); err != nil {
			if errors.Is(err, errOtherFile) {
				t.applied = nil
			}
			t.show(core.RenderSilent, err)
			return
		}
	}
	t.show(core.RenderInForce, p.setServers(ctx, t.wanted))
}
