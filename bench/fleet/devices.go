package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A device reconnects after a random delay between half the backoff and all of it. The backoff
	// doubles with each failed attempt.
	minBackoff = time.Second
	maxBackoff = 4 * time.Second
	// connectTimeout is longer than a balancer delays a client that exceeds moves.rate.
	connectTimeout = 15 * time.Second
	// rampWindow limits the devices per process that have started but not yet connected. It slows
	// the ramp on a busy machine, where mosquitto's listen queue of 100 would otherwise overflow
	// and fail health checks.
	rampWindow = 64
)

// clientSpec describes one client process. It runs every device whose number is Index modulo
// Layout.Clients.
type clientSpec struct {
	Index, Devices, GroupSize, Ramp int
	Layout                          layout
}

// runClients starts the devices, and writes a line "DEVICE BROKER" to out whenever one connects or
// disconnects. The devices run until the process exits.
func runClients(ctx context.Context, spec clientSpec, out io.Writer) {
	interval := time.Second * time.Duration(spec.Layout.Clients) / time.Duration(spec.Ramp)
	window := make(chan struct{}, rampWindow)
	var failures atomic.Uint64
	logFailure := func(err error) {
		if n := failures.Add(1); n <= 10 || n%1000 == 0 {
			log.Printf("failed connection attempt %d: %v", n, err)
		}
	}
	next := time.Now()
	for id := spec.Index; id < spec.Devices; id += spec.Layout.Clients {
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			return
		}
		time.Sleep(time.Until(next))
		next = next.Add(interval)
		release := sync.OnceFunc(func() { <-window })
		d := device{
			name:     fmt.Sprintf("org%d/device%d", id/spec.GroupSize, id),
			balancer: balancerAddress(1+id%spec.Layout.Balancers, mqttPort),
			failed:   logFailure,
			report: func(broker int) {
				fmt.Fprintln(out, id, broker)
				release()
			},
		}
		go d.run()
	}
	<-ctx.Done()
}

type device struct {
	name     string
	balancer string
	report   func(broker int)
	failed   func(error)
}

func (d device) run() {
	backoff := minBackoff
	for {
		if err := d.session(); err != nil {
			d.failed(err)
		} else {
			d.report(offline)
			backoff = minBackoff
		}
		time.Sleep(backoff/2 + rand.N(backoff/2))
		backoff = min(2*backoff, maxBackoff)
	}
}

// session makes one connection and holds it until it fails. It returns an error only if the device
// did not reach a broker.
func (d device) session() error {
	dialer := net.Dialer{Timeout: connectTimeout, KeepAlive: -1}
	conn, err := dialer.Dial("tcp", d.balancer)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(connectTimeout))
	r := bufio.NewReaderSize(conn, 64)
	broker, err := d.subscribe(conn, r)
	if err != nil {
		return err
	}
	d.report(broker)

	// The first ping comes at a random time, so that pings are spread evenly and short runs have
	// their share of them.
	conn.SetDeadline(time.Now().Add(rand.N(keepAlive)))
	for pinged := false; ; {
		first, _, err := readPacket(r)
		switch {
		case err == nil:
			pinged = pinged && first != typePingResponse
		case errors.Is(err, os.ErrDeadlineExceeded) && !pinged:
			conn.SetDeadline(time.Now().Add(keepAlive))
			if _, err := conn.Write(packet(typePing)); err != nil {
				return nil
			}
			pinged = true
		default:
			return nil
		}
	}
}

// subscribe logs in, subscribes to the device's own topic, and returns the number of the broker.
func (d device) subscribe(w io.Writer, r *bufio.Reader) (broker int, err error) {
	if err := handshake(w, r, d.name); err != nil {
		return 0, err
	}
	// Unsubscribe from the shared topic immediately. Mosquitto scans a topic's subscribers for each
	// new subscriber, which would take quadratic time.
	topic := stringField(brokerTopic)
	qos := []byte{0}
	if _, err := w.Write(slices.Concat(
		packet(typeSubscribe, uint16Field(1), stringField(d.name+"/commands"), qos, topic, qos),
		packet(typeUnsubscribe, uint16Field(2), topic))); err != nil {
		return 0, err
	}
	for {
		first, body, err := readPacket(r)
		if err != nil {
			return 0, err
		}
		if number, ok := bytes.CutPrefix(body, topic); ok && first == typeRetainedPublish {
			return strconv.Atoi(string(number))
		}
	}
}
