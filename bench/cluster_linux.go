package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"roost/internal/core"
)

// joinTimeout is the timeout for balancers to form a cluster and agree on its tables.
const joinTimeout = 30 * time.Second

// startCluster starts the balancers of a case with Members, and checks each once they all agree. It
// returns the running balancers even after an error.
func (h *harness) startCluster(ctx context.Context, f found, c Case, ports []int) (members []*runner, err error) {
	secret, err := runOutput(ctx, f.path, "keygen")
	if err != nil {
		return nil, fmt.Errorf("make a gossip key: %w: %s", err, firstLine(secret))
	}
	gossip := make([]int, c.Members)
	for i := range gossip {
		s, err := h.newSetup(f, c, ports)
		if err != nil {
			return members, err
		}
		gossip[i], err = freePort()
		if err != nil {
			return members, err
		}
		s.member = i
		s.gossip = gossip
		s.secret = firstLine(secret)
		m, err := launch(ctx, f, s, -1)
		if err != nil {
			return members, err
		}
		members = append(members, m)
	}
	for _, m := range members {
		if err := m.poll(ctx, "join the cluster", 200*time.Millisecond, joinTimeout, func() error { return m.agrees(ctx) }); err != nil {
			return members, err
		}
	}
	for _, m := range members {
		if err := check(ctx, m.target, c.Front); err != nil {
			return members, err
		}
	}
	return members, nil
}

// agrees checks that a balancer reaches all members, and that they have one leader and the same
// tables.
func (r *runner) agrees(ctx context.Context) error {
	output, err := runOutput(ctx, r.path, "members", "--socket", r.setup.adminSocket(), "-o", "json")
	if err != nil {
		return fmt.Errorf("list the members: %w: %s", err, firstLine(output))
	}
	var status core.MembersStatus
	if err := json.Unmarshal([]byte(output), &status); err != nil {
		return fmt.Errorf("list the members: %w", err)
	}
	if len(status.Members) != r.setup.c.Members || len(status.Differences()) > 0 {
		return errors.New(status.Summary)
	}
	return nil
}
