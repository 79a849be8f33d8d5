package supervisor

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"roost/internal/core"
)

// checkServer runs the readiness checks that connect to the program.
func (p *program) checkServer(ctx context.Context, r core.Readiness, port int) error {
	address := fmt.Sprint("127.0.0.1:", port)
	if r.HTTP != "" {
		status, err := p.checkHosts(ctx, address, r)
		if err != nil {
			return fmt.Errorf("GET %s: %w", r.HTTP, err)
		} else if !passes(status) {
			return fmt.Errorf("GET %s: status %d", r.HTTP, status)
		}
	}
	if r.Protocol == "postgres" {
		return checkPostgres(ctx, address)
	}
	return nil
}

func passes(status int) bool { return status >= 200 && status <= 399 }

// checkHosts requests the check's path for localhost, and for the route's host if the program rejects or redirects that
// name. The name that has passed goes first from then on, because Django reports each rejection as an error.
func (p *program) checkHosts(ctx context.Context, address string, r core.Readiness) (status int, err error) {
	first, second := "localhost", r.Host
	if r.Host != "" && p.wantsHost.Load() {
		first, second = second, first
	}
	status, err = checkHTTP(ctx, address, first, r.HTTP)
	redirected := first == "localhost" && status/100 == 3 // the web server may do that without the application
	inconclusive := (redirected && !r.HostIsGuess) || rejectsHost(status, err)
	if !inconclusive || second == "" {
		return status, err
	}
	secondStatus, err := checkHTTP(ctx, address, second, r.HTTP)
	if passes(secondStatus) {
		p.wantsHost.Store(second == r.Host)
	} else if redirected && secondStatus/100 != 5 { // a working site may require a password, or drop unknown clients
		return status, nil
	}
	return secondStatus, err
}

func rejectsHost(status int, err error) bool {
	return status/100 == 4 || errors.Is(err, io.EOF) // nginx's "return 444" only closes the connection
}

func checkHTTP(ctx context.Context, address, host, path string) (status int, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return 0, err
	}
	req.Host = host
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return 0, err
	}
	resp.Body.Close()
	return resp.StatusCode, nil
}

// checkPostgres works like pg_isready: any reply to a startup message means ready, except the error
// cannot_connect_now.
func checkPostgres(ctx context.Context, address string) error {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	const startup = "\x00\x03\x00\x00user\x00postgres\x00application_name\x00roost readiness check\x00\x00"
	if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, 4+uint32(len(startup))), startup...)); err != nil {
		return err
	}
	kind := make([]byte, 1)
	if _, err := io.ReadFull(c, kind); err != nil {
		return fmt.Errorf("read PostgreSQL's reply: %w", err)
	}
	if kind[0] != 'E' {
		return nil
	}
	// The server closes the connection after an error, so ReadAll returns.
	if fields, _ := io.ReadAll(io.LimitReader(c, 4<<10)); bytes.Contains(fields, []byte("C57P03\x00")) {
		return errors.New("PostgreSQL does not accept connections yet")
	}
	return nil
}
