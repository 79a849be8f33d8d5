package engine

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// With loadCommand, a kind of clients and an address as its arguments, the test binary generates load instead of running tests.
const (
	loadCommand        = "load"
	handshakesOnly     = "handshakes"
	handshakesAndHTTP2 = "handshakes+h2"
)

const (
	loadRate    = 1000 // handshakes per second
	loadSeconds = 2
	// hangTimeout ends a request that hangs. It is not a bound on speed.
	hangTimeout = time.Minute
)

// generateLoad sends requests to addr for loadSeconds, and returns an error if one of them failed.
func generateLoad(clients, addr string) error {
	if clients == handshakesOnly {
		return handshakeLoad(addr)
	}
	http2 := make(chan error)
	go func() { http2 <- http2Load(addr) }()
	return errors.Join(handshakeLoad(addr), <-http2)
}

func handshakeLoad(addr string) error {
	return atFixedRate(1, func() error {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(hangTimeout))
		s := tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}})
		io.WriteString(s, get)
		return isOK(http.ReadResponse(bufio.NewReader(s), nil))
	})
}

func http2Load(addr string) error {
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}, Timeout: hangTimeout}
	defer c.CloseIdleConnections()
	return atFixedRate(2, func() error {
		res, err := c.Get("https://" + addr + "/k")
		if err == nil {
			_, err = io.Copy(io.Discard, res.Body)
			res.Body.Close()
		}
		if err == nil && res.ProtoMajor != 2 {
			err = errors.New("the response uses " + res.Proto + ", want HTTP/2")
		}
		return isOK(res, err)
	})
}

// atFixedRate calls do times*loadRate times per second, with at most 64 calls in flight. It returns the first error.
func atFixedRate(times int, do func() error) (first error) {
	var calls sync.WaitGroup
	var failed sync.Once
	places := make(chan bool, 64)
	pace := time.NewTicker(time.Second / loadRate)
	defer pace.Stop()
	for end := time.Now().Add(loadSeconds * time.Second); time.Now().Before(end); {
		<-pace.C
		for range times {
			places <- true
			calls.Go(func() {
				defer func() { <-places }()
				if err := do(); err != nil {
					failed.Do(func() { first = err })
				}
			})
		}
	}
	calls.Wait()
	return first
}

func isOK(res *http.Response, err error) error {
	if err == nil && res.StatusCode != http.StatusOK {
		err = errors.New("status " + res.Status + ", want 200")
	}
	return err
}
