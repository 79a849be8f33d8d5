package serve

import (
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
)

// passwordsFeature loads the files of basic auth, and follows their changes. It does so apart from reloads,
// so that an invalid configuration file cannot delay the removal of a user.
func (b *Balancer) passwordsFeature() feature {
	checker := b.engine.passwords
	watcher := b.engine.usersWatcher
	needed := make(chan struct{}) // closed for the first file; a watcher costs descriptors and wake-ups
	startWatching := sync.OnceFunc(func() { close(needed) })
	load := func(files []string) {
		checker.Load(files)
		if len(files) > 0 {
			startWatching()
			watcher.CheckNow()
		}
	}
	return feature{
		name:      "passwords",
		configure: func(cfg *core.Config) { checker.Add(usersFiles(cfg)) }, // the old routes still serve
		installed: func() { load(usersFiles(b.config())) },
		describe:  checker.Describe,
		run: func(ctx context.Context) error {
			var hashing sync.WaitGroup
			defer hashing.Wait()
			hashing.Go(func() { checker.Run(ctx) })
			select {
			case <-ctx.Done():
				return nil
			case <-needed:
				return watcher.Run(ctx, checker.Files, func() { b.reloadUsers(ctx) })
			}
		},
	}
}

// renameGrace is how long the users of a missing file stay valid. If the file was renamed, the
// configuration with its new name is about to follow.
const renameGrace = time.Second

// reloadUsers handles a change to the files of basic auth.
func (b *Balancer) reloadUsers(ctx context.Context) {
	missing := func(name string) bool {
		_, err := os.Stat(name)
		return err != nil
	}
	if slices.ContainsFunc(b.engine.passwords.Files(), missing) {
		select {
		case <-ctx.Done():
		case <-time.After(renameGrace):
		}
	}
	if !b.unwatched() {
		b.engine.passwords.Reload()
	}
}

func usersFiles(cfg *core.Config) (files []string) {
	add := func(a *core.Auth) {
		if a != nil && a.IsBasic() && !slices.Contains(files, a.Users) {
			files = append(files, a.Users)
		}
	}
	for _, rt := range cfg.Routes {
		if rt != nil {
			add(rt.Auth)
		}
	}
	for i := range cfg.Announced {
		add(cfg.Announced[i].Auth)
	}
	return files
}
