package scrimplb

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"roost/internal/cluster/bucket"
	"roost/internal/core"
	"roost/internal/format/textfile"
)

const (
	// A backend reads the bucket every readEvery, or every retryEvery while no balancer is
	// reachable.
	readEvery  = 5 * time.Minute
	retryEvery = 5 * time.Second
	// dropAfter is how long a seed may be unreachable before a balancer removes it from the bucket.
	// A live seed adds itself again.
	dropAfter = time.Hour
	// maxSeeds limits the seeds used. The last entries are used, since scrimplb only ever appended.
	maxSeeds = 256
)

// seeds holds the seed addresses from the provider.
type seeds struct {
	file    *File
	log     *slog.Logger
	object  *bucket.Object // nil if the seeds are static
	changed chan struct{}

	mu     sync.Mutex           // guards silent
	silent map[string]time.Time // by seed, since when joins have failed; zero if they succeed
}

func newSeeds(f *File, log *slog.Logger) (s *seeds, err error) {
	s = &seeds{file: f, log: log, changed: make(chan struct{}, 1), silent: map[string]time.Time{}}
	switch f.Provider {
	case "manual":
		s.silent[f.Seed] = time.Time{}
	case "s3":
		key := strings.TrimLeft(f.Key, "/") // as scrimplb's client did
		s.object, err = bucket.New(core.BucketObject{Bucket: f.Bucket, Key: key, Region: f.Region})
		if err != nil {
			return nil, fmt.Errorf("provider-config: %w", err)
		}
	}
	return s, nil
}

func (s *seeds) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.silent))
}

// tried records the result of joining address, if it is a seed.
func (s *seeds) tried(address string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch since, ok := s.silent[address]; {
	case ok && err == nil:
		s.silent[address] = time.Time{}
	case ok && since.IsZero():
		s.silent[address] = time.Now()
		s.log.Warn("failed to join a seed; retrying", "seed", address, "error", err)
	}
}

func (s *seeds) isDead(entry seed) bool {
	address, ok := seedAddress(entry.Address, entry.Port)
	s.mu.Lock()
	defer s.mu.Unlock()
	return !ok || (!s.silent[address].IsZero() && time.Since(s.silent[address]) > dropAfter)
}

// run polls the bucket until ctx is done. A balancer also keeps its own address listed there.
func (s *seeds) run(ctx context.Context, alone func() bool) {
	if s.object == nil {
		return
	}
	var last time.Time
	var err error
	for ctx.Err() == nil {
		if failed := err != nil; failed || s.file.LB || alone() || time.Since(last) >= readEvery {
			last = time.Now()
			err = s.refresh(ctx)
			if err != nil && !failed && ctx.Err() == nil {
				s.log.Warn("failed to update the seeds in the bucket; retrying", "error", err)
			} else if err == nil && failed {
				s.log.Info("the seeds in the bucket are up to date again")
			}
		}
		wait := retryEvery
		if s.file.LB && err == nil {
			wait = s.file.PushPeriod + rand.N(s.file.Jitter+1)
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}

func (s *seeds) refresh(ctx context.Context) error {
	text, err := s.object.Read(ctx)
	if err != nil {
		return err
	}
	entries, err := parseSeeds(text)
	if err == nil {
		s.set(entries)
	}
	if !s.file.LB {
		return err
	}
	ip, err := resolve(ctx, s.file.Resolver)
	if err != nil {
		return fmt.Errorf("resolver %s: %w", s.file.Resolver, err)
	}
	self := netip.AddrPortFrom(ip, s.file.Bind.Port())
	if slices.Equal(text, withSeed(text, self, s.isDead)) {
		return nil
	}
	return s.object.Update(ctx, func(old []byte) ([]byte, error) { return withSeed(old, self, s.isDead), nil })
}

func (s *seeds) set(entries []seed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := map[string]time.Time{}
	for _, entry := range entries[max(0, len(entries)-maxSeeds):] {
		if address, ok := seedAddress(entry.Address, entry.Port); ok {
			now[address] = s.silent[address]
		}
	}
	if len(now) > 0 && !maps.Equal(now, s.silent) {
		s.silent = now
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
}

// seedObject is the format of the object in the bucket.
type seedObject struct {
	Seeds []seed `json:"seeds"`
}

type seed struct {
	Address string `json:"address"` // IPv6 in brackets
	Port    string `json:"port"`
}

func parseSeeds(text []byte) ([]seed, error) {
	var o seedObject
	if err := json.Unmarshal(textfile.Convert(text), &o); err != nil && len(text) > 0 {
		return o.Seeds, fmt.Errorf("the object has no list of seeds: %w", err)
	}
	return o.Seeds, nil
}

// withSeed returns the object with self added and dead seeds removed. It replaces an unparsable
// object, which would keep old members from starting.
func withSeed(text []byte, self netip.AddrPort, isDead func(seed) bool) []byte {
	own := seed{self.Addr().String(), strconv.Itoa(int(self.Port()))}
	if self.Addr().Is6() {
		own.Address = "[" + own.Address + "]"
	}
	entries, _ := parseSeeds(text)
	entries = slices.DeleteFunc(entries, func(entry seed) bool { return entry != own && isDead(entry) })
	if !slices.Contains(entries, own) {
		entries = append(entries, own)
	}
	text, _ = json.Marshal(seedObject{entries}) // cannot fail for strings
	return text
}
