package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"

	"roost/internal/core"
)

const (
	// maxLines is the length of the queue of memberlist's log lines. memberlist logs with its locks
	// held, so excess lines are dropped instead of blocking.
	maxLines = 256
	// maxSources is the maximum number of senders of rejected messages that are logged, once each.
	// Further senders are only counted.
	maxSources = 256
)

// Refused counts rejected messages by reason.
type Refused struct {
	Key      uint64 // encrypted with an unknown key, or not encrypted
	Cluster  uint64 // from another cluster, or not a gossip message
	Protocol uint64 // unsupported protocol version
	Replayed uint64 // requests seen before or addressed to another process
}

// logFilter parses memberlist's log, the only place where it reports rejected messages. All other
// lines are logged at debug level, because this package reports membership changes itself.
type logFilter struct {
	log                    *slog.Logger
	label                  string
	queue                  chan string
	key, cluster, protocol atomic.Uint64
}

func newLogFilter(log *slog.Logger, label string) *logFilter {
	return &logFilter{log: log, label: label, queue: make(chan string, maxLines)}
}

func (l *logFilter) Write(b []byte) (int, error) {
	if why := l.refusal(string(b)); why == "" && !l.log.Enabled(context.Background(), slog.LevelDebug) {
		return len(b), nil
	}
	select {
	case l.queue <- string(b):
	default:
	}
	return len(b), nil
}

// refusal returns the reason if line reports a rejected message, and counts the rejection.
// Otherwise it returns "".
func (l *logFilter) refusal(line string) string {
	switch {
	case strings.Contains(line, "could decrypt the message"), strings.Contains(line, "Decrypt packet failed"),
		strings.Contains(line, "remote state is not encrypted"):
		l.key.Add(1)
		return "peer uses a different gossip key"
	case strings.Contains(line, "unacceptable label"):
		_, theirs, _ := strings.Cut(line, "unacceptable label \"")
		ours, _, _ := strings.Cut(l.label, "-")
		version, _, _ := strings.Cut(theirs, "-")
		if strings.HasPrefix(version, "roost") && version != ours {
			l.protocol.Add(1)
			return fmt.Sprintf("peer uses protocol version %.16s, not %s", version, ours)
		}
		l.cluster.Add(1)
		return "peer belongs to another cluster"
	}
	return ""
}

// noKey logs that a stream was rejected for lack of a common key. It uses memberlist's wording so
// that refusal matches the line.
func (l *logFilter) noKey(from net.Addr) {
	fmt.Fprintf(l, "nobody could decrypt the message from=%s", from)
}

func (l *logFilter) run(ctx context.Context) {
	logged := map[string]bool{}
	for {
		select {
		case <-ctx.Done():
			return
		case line := <-l.queue:
			line = strings.TrimSpace(line)
			quiet := logFilter{label: l.label} // Write has already counted this line
			why := quiet.refusal(line)
			if why == "" {
				l.log.Debug("memberlist", "line", line)
				continue
			}
			_, from, ok := strings.Cut(line, "from=")
			if !ok { // an outgoing join failed
				_, from, _ = strings.Cut(line, "join ")
				from, _, _ = strings.Cut(from, ": ")
			}
			if host, _, err := net.SplitHostPort(from); err == nil {
				from = host
			}
			if !logged[from+why] && len(logged) < maxSources {
				logged[from+why] = true
				l.log.Warn("refused a gossip peer; further refusals of this address are only counted", "from", from, "why", why)
			}
		}
	}
}

// explain adds the most likely cause to a join error, because a member that rejects a join gives
// little detail.
func explain(err error) error {
	switch text := err.Error(); {
	case strings.Contains(text, "could decrypt the message"):
		return fmt.Errorf("peer uses a different gossip key: %w", err)
	case errors.Is(err, io.EOF), strings.Contains(text, "EOF"), strings.Contains(text, "reset by peer"):
		return fmt.Errorf("peer closed the connection; it may belong to another cluster or use another protocol version: %w", err)
	}
	return err
}

// logChange logs the members that joined, restarted, left or became unreachable.
func (c *Cluster) logChange(before, now []core.Member) {
	was := map[core.MemberID]core.Member{}
	for _, m := range before {
		was[m.ID] = m
	}
	for _, m := range now {
		old, ok := was[m.ID]
		delete(was, m.ID)
		switch {
		case m.ID == c.self.member.ID:
		case !ok:
			c.log.Info("member is reachable", "member", m.ID, "addr", m.Addr, "roles", m.Roles, "version", m.Version)
		case old.Incarnation != m.Incarnation:
			c.log.Info("member restarted", "member", m.ID, "addr", m.Addr, "version", m.Version)
		}
	}
	for _, m := range was {
		c.mu.Lock()
		p := c.peers[m.Incarnation]
		left := p != nil && p.left
		c.mu.Unlock()
		if left {
			c.log.Info("member left", "member", m.ID)
		} else {
			c.log.Warn("member is unreachable", "member", m.ID, "addr", m.Addr)
		}
	}
}
