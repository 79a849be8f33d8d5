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

	"roost"
	"roost/internal/config"
	"roost/internal/store"
	"roost/internal/store/mirror"
	"roost/internal/store/sqlstore"
	"roost/internal/store/stores"
)

const (
	// openLimit bounds the opening of a store, which looks at all of it.
	openLimit = time.Minute
	// retryEvery is how often a database that is waited for is tried, and tryLimit how long that may take.
	retryEvery = time.Second
	tryLimit   = 10 * time.Second
	// tellEvery is how often it is said that it is still waited for.
	tellEvery = time.Minute
)

// SecondBalancer is how two balancers run on one machine.
const SecondBalancer = "a second balancer on this machine needs a directory and an admin address of its own: --state and --admin, or state and admin.listen"

// copyName is the file in the state directory that has the copy of a shared store.
const copyName = "store.copy"

// isShared reports whether cfg names a database on a server. Else it is a file, or memory.
func isShared(cfg *roost.Config) bool { return strings.Contains(cfg.Store, "://") }

// Open opens the store that cfg names, for New.
func Open(cfg *roost.Config, log *slog.Logger) (store.Store, *sqlstore.Claim, error) {
	path, claim, err := claimFile(cfg, log)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), openLimit)
	defer cancel()
	var s store.Store
	open := func(ctx context.Context) (store.Store, error) { return stores.Open(ctx, path) }
	if isShared(cfg) && cfg.State != "" {
		s, err = mirror.Open(ctx, filepath.Join(cfg.State, copyName), open, log)
	} else {
		s, err = open(ctx)
	}
	if err != nil && claim != nil {
		claim.Release()
	}
	return s, claim, err
}

// claimFile returns the path of the SQLite file that a balancer uses, and a claim to it, which no other balancer has at the same time;
// nil where there is no file, or it cannot be claimed. When the database of the state directory is that of a balancer with other
// listeners, this one has another there, named by its first listener: also after a restart, and whichever of the two starts first.
func claimFile(cfg *roost.Config, log *slog.Logger) (path string, c *sqlstore.Claim, err error) {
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
		log.Warn("another balancer has the database in this state directory, and this one uses another there; better give it a directory of its own: --state",
			"taken", cfg.Store, "by", owner, "database", path)
		c, owner, err = sqlstore.ClaimFile(ctx, path, describe(cfg))
	}
	switch {
	case errors.Is(err, store.Locked):
		return path, nil, fmt.Errorf("%w: %s; %s", err, owner, SecondBalancer)
	case err != nil: // such as a directory that may only be read: then the store says what that means
		log.Warn("the database cannot be claimed: another balancer could use it, too", "database", path, "error", err)
		return path, nil, nil
	}
	return path, c, nil
}

const listensOn = " that listens on "

// describe is what a balancer says of itself to others that want its database.
func describe(cfg *roost.Config) string {
	machine, err := os.Hostname() // the file may be on a disk that several have
	if err != nil {
		machine = "an unnamed machine"
	}
	var addresses []string
	for i := range cfg.Listeners {
		addresses = append(addresses, cfg.Listeners[i].Address)
	}
	return fmt.Sprint("process ", os.Getpid(), " on ", machine, listensOn, strings.Join(addresses, ", "))
}

// sharesListener reports whether the owner, as it described itself, has one of our addresses. In another container that is possible.
func sharesListener(cfg *roost.Config, owner string) bool {
	_, addresses, _ := strings.Cut(owner, listensOn)
	theirs := strings.Split(addresses, ", ")
	return slices.ContainsFunc(cfg.Listeners, func(l roost.Listener) bool { return slices.Contains(theirs, l.Address) })
}

// ownDatabase is the file of a balancer that is not the only one in its state directory.
func ownDatabase(cfg *roost.Config) string {
	name := strings.Map(func(r rune) rune {
		if strings.ContainsRune(":/[]", r) {
			return '-'
		}
		return r
	}, cfg.Listeners[0].Address)
	return filepath.Join(cfg.State, "roost-"+strings.Trim(name, "-")+".db")
}

// Await waits until a shared database can be reached, if there is no copy of it here to start with. Meanwhile it calls waiting once a
// second. It returns false when ctx ended before. What else is wrong with the database is for Open to say.
func Await(ctx context.Context, cfg *roost.Config, log *slog.Logger, waiting func()) bool {
	if !isShared(cfg) || cfg.State != "" && mirror.HasCopy(filepath.Join(cfg.State, copyName)) {
		return true
	}
	tick := time.NewTicker(retryEvery)
	defer tick.Stop()
	for told := (time.Time{}); ; {
		err := try(ctx, cfg.Store)
		if err == nil && !told.IsZero() {
			log.Info("the shared database is there")
		}
		if !store.IsAway(err) {
			return ctx.Err() == nil
		}
		waiting()
		if now := time.Now(); now.Sub(told) >= tellEvery {
			told = now
			log.Warn("waiting for the shared database; there is no copy of it here, and no traffic is taken until it is there", "error", err)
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
