package deploy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"roost/internal/render"
)

var errOtherFile = errors.New("the response does not come from the rendered file")

// awaitServing waits until the program is serving with the configuration out. If it still serves
// another one after half the timeout, awaitServing repeats the reload once: HAProxy's master ignores
// the signal while it finishes its previous reload.
func (p *program) awaitServing(ctx context.Context, out *render.Output) error {
	end := time.Now().Add(p.Timeout)
	repeated := false
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, pollEvery) {
		err := p.checkServing(ctx, out)
		if err == nil {
			return nil
		}
		if time.Now().After(end) || ctx.Err() != nil {
			return fmt.Errorf("%w\ncheck the log of %s, and whether its configuration includes %s", err, p.Name, p.File)
		}
		if !repeated && errors.Is(err, errOtherFile) && time.Until(end) < p.Timeout/2 {
			repeated = true
			if err := p.run(ctx, p.Reload); err != nil {
				return err
			}
		}
		<-time.After(pause)
	}
}

// reportsMark reports whether checkServing can distinguish out from other configurations.
func (p *program) reportsMark(out *render.Output) bool { return p.Check == nil && out.MarkAt != nil }

// checkServing checks once whether the program is serving. It uses the best available method: the
// check command, a request for the mark, or a connection to each listener.
func (p *program) checkServing(ctx context.Context, out *render.Output) error {
	if p.Check != nil {
		return p.run(ctx, p.Check)
	}
	if out.MarkAt != nil {
		if err := p.requestMark(ctx, out); err != nil {
			return fmt.Errorf("query %s at %s: %w", p.Name, out.MarkAt.Address, err)
		}
		return nil
	}
	for _, address := range out.Addresses {
		conn, err := p.dial(ctx, address)
		if err != nil {
			return err
		}
		conn.Close()
	}
	return nil
}

func (p *program) requestMark(ctx context.Context, out *render.Output) error {
	conn, err := p.dial(ctx, out.MarkAt.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if out.MarkAt.TLS != nil {
		// No certificate is valid for this name.
		conn = tls.Client(conn, &tls.Config{ServerName: render.MarkHost, InsecureSkipVerify: true})
	}
	if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: "+render.MarkHost+"\r\nConnection: close\r\n\r\n"); err != nil {
		return err
	}
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 64<<10)), nil)
	if err != nil {
		return err
	}
	if body, _ := io.ReadAll(response.Body); string(body) != out.Mark {
		return errOtherFile
	}
	return nil
}

// isDown reports whether the given configurations have listeners and none of them accepts
// connections. Nil configurations are skipped.
func (p *program) isDown(ctx context.Context, texts ...*render.Output) (down bool) {
	for _, out := range texts {
		if out == nil {
			continue
		}
		for _, address := range out.Addresses {
			if conn, err := p.dial(ctx, address); err == nil {
				conn.Close()
				return false
			}
			down = true
		}
	}
	return down
}

// dial connects to one of the program's addresses, and sets a deadline on the connection.
func (p *program) dial(ctx context.Context, address string) (net.Conn, error) {
	network := "tcp"
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		network = "unix"
		address = path
	}
	dialer := net.Dialer{Deadline: time.Now().Add(p.Timeout)}
	conn, err := dialer.DialContext(ctx, network, address)
	if err == nil {
		conn.SetDeadline(dialer.Deadline)
	}
	return conn, err
}
