package deploy

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"roost/internal/render"
)

// maxReplies limits the bytes read from one connection to HAProxy's socket. Each server takes about
// 100 bytes.
const maxReplies = 64 << 20

// setServers updates a running HAProxy to the servers in out, if a socket is configured.
func (p *program) setServers(ctx context.Context, out *render.Output) error {
	if p.Socket == "" || p.sendServers(ctx, out) == nil {
		return nil
	}
	<-time.After(pollEvery) // right after a reload, the old process may have responded
	if err := p.sendServers(ctx, out); err != nil {
		return fmt.Errorf("the stats socket failed, so node changes need a reload: %w\nHAProxy needs 'stats socket %s level admin', accessible to user %s", err, p.Socket, userName())
	}
	return nil
}

func (p *program) sendServers(ctx context.Context, out *render.Output) error {
	conn, err := p.dial(ctx, "unix:"+p.Socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	s := session{w: conn, r: bufio.NewReader(io.LimitReader(conn, maxReplies))}
	s.ask("prompt")
	if level := s.ask("show cli level"); s.err == nil && level != "admin" {
		return fmt.Errorf("the socket's level is %.100q", level)
	}
	changes, deletions, err := s.compare(out)
	if err != nil {
		return err
	}
	replies := map[string]string{}
	for _, command := range slices.Concat(deletions, changes) {
		replies[command] = s.ask(command)
	}
	if len(changes) == 0 {
		return s.err
	}
	// HAProxy responds in free text, even on success, so check the resulting state instead.
	left, _, err := s.compare(out)
	if len(left) > 0 {
		return fmt.Errorf("%s: %.500s", left[0], replies[left[0]])
	}
	return err
}

// requestAges returns the time since HAProxy's last request to each server. It is empty if the socket fails, which setServers reports.
func (p *program) requestAges(ctx context.Context) map[netip.AddrPort]time.Duration {
	conn, err := p.dial(ctx, "unix:"+p.Socket)
	if err != nil {
		return nil
	}
	defer conn.Close()
	s := session{w: conn, r: bufio.NewReader(io.LimitReader(conn, maxReplies))}
	s.ask("prompt")
	return render.RequestAges(s.ask(render.ShowStats))
}

// session is a connection to HAProxy's runtime API in interactive mode. After an error, further
// commands do nothing.
type session struct {
	w   io.Writer
	r   *bufio.Reader
	err error
}

func (s *session) compare(out *render.Output) (changes, deletions []string, err error) {
	state := s.ask(render.ShowServers)
	if s.err != nil {
		return nil, nil, s.err
	}
	return out.ServerCommands(state)
}

func (s *session) ask(command string) string {
	const prompt = "\n> "
	if s.err == nil {
		_, s.err = io.WriteString(s.w, command+"\n")
	}
	var answer []byte
	for s.err == nil && !bytes.HasSuffix(answer, []byte(prompt)) {
		var c byte
		c, s.err = s.r.ReadByte()
		answer = append(answer, c)
	}
	return strings.TrimSpace(strings.TrimSuffix(string(answer), prompt))
}
