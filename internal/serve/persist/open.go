package persist

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/mirror"
	"roost/internal/store/sqlstore"
	"roost/internal/store/stores"
)

const (
	// openLimit is the timeout for opening a store, which includes checking all of its contents.
	openLimit = time.Minute
	// retryEvery is the interval between attempts to reach a shared database in Await, and tryLimit
	// is the timeout for each attempt.
	retryEvery = time.Second
	tryLimit   = 10 * time.Second
	// logWaitEvery is how often Await logs that it is still waiting.
	logWaitEvery = time.Minute
)

// SecondBalancer is advice, for error messages, on running two balancers on one machine.
const SecondBalancer = "a second balancer on this machine needs a directory and an admin address of its own: --state and --admin, or state and admin.listen"

// copyName is the name of the local copy of a shared store, in the state directory.
const copyName = "store.copy"

// isShared reports whether cfg names a database server rather than a file or the memory store.
func isShared(cfg *core.Config) bool { return strings.Contains(cfg.Store, "://") }

// Open opens the store that cfg names. Pass the results to New.
func Open(cfg *core.Config, o mirror.Options) (store.Store, *sqlstore.Claim, error) {
	path, claim, err := claimFile(cfg, o.Log)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), openLimit)
	defer cancel()
	var s store.Store
	open := func(ctx context.Context, as store.Identity) (store.Store, error) { return stores.OpenAs(ctx, path, as) }
	if isShared(cfg) && cfg.State != "" {
		s, err = mirror.Open(ctx, filepath.Join(cfg.State, copyName), path, open, o)
	} else {
		s, err = stores.Open(ctx, path)
	}
	if err != nil && claim != nil {
		claim.Release()
	}
	return s, claim, err
}

// claimFile returns the path of the balancer's SQLite file and an exclusive claim on it. The claim
// is nil if the store is not a file or cannot be claimed.
//
// If a balancer with different listeners holds the default database in the state directory, this
// balancer uses a second file there, named after its first listener. It keeps using that file after
// a restart, regardless of which balancer starts first.
func claimFile(cfg *core.Config, log *slog.Logger) (path string, c *sqlstore.Claim, err error) {
	path = cfg.Store
	if path == "memory" || isShared(cfg) {
		return path, nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	if _, err := os.Stat(ownDatabase(cfg)); config.KeepsDefault(cfg) && !errors.Is(err, fs.ErrNotExist) {
		path = ownDatabase(cfg)
	}
	c, owner, err := sqlstore.ClaimFile(ctx, path, describe(cfg))
	if errors.Is(err, store.Locked) && config.KeepsDefault(cfg) && path == cfg.Store && !sharesListener(cfg, owner) {
		path = ownDatabase(cfg)
		log.Warn("another balancer holds the database in this state directory; using a separate database there; give this balancer its own directory with --state",
			"taken", cfg.Store, "by", owner, "database", path)
		c, owner, err = sqlstore.ClaimFile(ctx, path, describe(cfg))
	}
	switch {
	case errors.Is(err, store.Locked):
		return path, nil, fmt.Errorf("%w: %s; %s", err, owner, SecondBalancer)
	case err != nil: // such as a read-only directory; opening the store reports the consequences
		log.Warn("cannot lock the database; another balancer could use it at the same time", "database", path, "error", err)
		return path, nil, nil
	}
	return path, c, nil
}

const listensOn = " that listens on "

// describe returns the description of this balancer that other balancers see when they try to claim
// its database.
func describe(cfg *core.Config) string {
	machine, err := os.Hostname() // several machines may share the disk
	if err != nil {
		machine = "an unnamed machine"
	}
	var addresses []string
	for i := range cfg.Listeners {
		addresses = append(addresses, cfg.Listeners[i].Address)
	}
	return fmt.Sprint("process ", os.Getpid(), " on ", machine, listensOn, strings.Join(addresses, ", "))
}

// sharesListener reports whether the owner's description includes one of our listen addresses. That
// is possible if the owner runs in another container.
func sharesListener(cfg *core.Config, owner string) bool {
	_, addresses, _ := strings.Cut(owner, listensOn)
	theirs := strings.Split(addresses, ", ")
	return slices.ContainsFunc(cfg.Listeners, func(l core.Listener) bool { return slices.Contains(theirs, l.Address) })
}

// ownDatabase returns the database path for a balancer that shares its state directory with
// another.
func ownDatabase(cfg *core.Config) string {
	return filepath.Join(cfg.State, "roost"+ownSuffix(cfg)+".db")
}

// OwnName returns the name of a state file that two balancers must not share. The store must be open.
func OwnName(cfg *core.Config, name string) string {
	if len(cfg.Listeners) == 0 || !config.KeepsDefault(cfg) {
		return name
	}
	if _, err := os.Stat(ownDatabase(cfg)); err != nil {
		return name
	}
	return name + ownSuffix(cfg)
}

func ownSuffix(cfg *core.Config) string {
	name := strings.Map(func(r rune) rune {
		if strings.ContainsRune(":/[]", r) {
			return '-'
		}
		return r
	}, cfg.Listeners[0].Address)
	return "-" + strings.Trim(name, "-")
}

// Await waits until the shared database is reachable, unless there is a local copy to start from.
// It calls waiting once a second until then, and returns false if ctx is done first. Other problems
// with the database are left for Open to report.
func Await(ctx context.Context, cfg *core.Config, log *slog.Logger, waiting func()) bool {
	if !isShared(cfg) || (cfg.State != "" && mirror.HasCopy(filepath.Join(cfg.State, copyName))) {
		return true
	}
	tick := time.NewTicker(retryEvery)
	defer tick.Stop()
	for loggedAt := (time.Time{}); ; {
		err := try(ctx, cfg.Store)
		if err == nil && !loggedAt.IsZero() {
			log.Info("the shared database is available")
		}
		if !store.IsTransient(err) {
			return ctx.Err() == nil
		}
		waiting()
		if now := time.Now(); now.Sub(loggedAt) >= logWaitEvery {
			loggedAt = now
			log.Warn("waiting for the shared database; there is no local copy, so no traffic is accepted until it is available", "error", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
}

// try opens a store and closes it again.
func try(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, tryLimit)
	defer cancel()
	s, err := stores.Open(ctx, name)
	if err != nil {
		return err
	}
	return s.Close()
}
