package play

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"time"

	"roost/sim/scenes/scene"
)

// Programs holds the commands for a real run.
type Programs struct {
	Roost, HAProxy string
	Self           string // passes the value of its flag -relay to [Relay]
}

// realWorld plays the models in real time, on loopback. Only the goroutine of Real uses the world; others
// post functions to it.
type realWorld struct {
	*world
	programs Programs
	dir      string
	began    time.Time
	posted   chan func()
	ctx      context.Context // ends all processes and goroutines
	tasks    sync.WaitGroup
	err      error

	host   string // an address in 127/8 for this run alone
	update func() // passes the list of nodes to the balancer
	idle   []*clientConn
}

type clientConn struct {
	net.Conn
	reader *bufio.Reader
}

// Real plays a scene with one real balancer, in real time. Each node is a process that holds the node's
// port, and passes its connections to the model. Machines that fall silent are not supported.
func Real(r Run, programs Programs) (Figures, error) {
	if slices.ContainsFunc(r.Scene.Events, func(e scene.Event) bool {
		return e.Action == scene.Vanish || e.Action == scene.Pause || e.Action == scene.Isolate
	}) {
		return Figures{}, fmt.Errorf("scene %d: a machine cannot fall silent on loopback", r.Scene.ID)
	}
	dir, err := os.MkdirTemp("", "scene")
	if err != nil {
		return Figures{}, err
	}
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithCancel(context.Background())
	w := &realWorld{world: newWorld(r, nil), programs: programs, dir: dir, posted: make(chan func(), 1024), ctx: ctx}
	defer w.tasks.Wait()
	defer cancel()
	id := mix(r.Scene.ID<<8 + r.Seed<<1 + uint64(len(r.Program)))
	w.host = fmt.Sprintf("127.%d.%d.%d", 1+id%250, 1+id>>8%250, 1+id>>16%250)
	w.balancers = w
	w.started = w.startProcess
	w.add(w.Scene.Nodes)
	w.awaitBalancer()
	w.began = time.Now()
	w.perform(w.wait)
	return w.figures(), w.err
}

func (w *realWorld) awaitBalancer() {
	for deadline := time.Now().Add(time.Minute); w.err == nil; time.Sleep(50 * time.Millisecond) {
		c, err := net.Dial("tcp", w.front())
		if err == nil {
			c.Close()
			return
		}
		if time.Now().After(deadline) {
			w.fail(err)
		}
	}
}

func (w *realWorld) fail(err error) {
	if w.err == nil && err != nil {
		w.err = fmt.Errorf("scene %d with real %s: %w", w.Scene.ID, w.Program, err)
	}
}

func (w *realWorld) post(run func()) {
	select {
	case w.posted <- run:
	case <-w.ctx.Done():
	}
}

// wait runs timers and posted functions until a second of the scene.
func (w *realWorld) wait(until float64) {
	for w.now < until {
		next := until
		if len(w.timers) > 0 {
			next = min(next, w.timers[0].at)
		}
		var run func()
		if w.err == nil { // otherwise the rest is skipped
			select {
			case run = <-w.posted:
			case <-time.After(time.Duration(next*float64(time.Second)) - time.Since(w.began)):
			}
			next = time.Since(w.began).Seconds()
		}
		w.advance(next)
		if run != nil {
			run()
		}
	}
}

func (w *realWorld) address(port int) string { return net.JoinHostPort(w.host, strconv.Itoa(port)) }
func (w *realWorld) front() string           { return w.address(8000) }
func (w *realWorld) addressOf(number int) string {
	return w.address(9000 + number)
}

func (w *realWorld) listChanged() {
	switch {
	case w.update != nil:
		w.update()
	case w.Program == Roost:
		w.startRoost()
	default:
		w.startHAProxy()
	}
}

func (w *realWorld) send(t *try, _ int) {
	t.leave = func() {}
	var c *clientConn
	if last := len(w.idle) - 1; last >= 0 {
		c = w.idle[last]
		w.idle = w.idle[:last]
	} else {
		conn, err := net.Dial("tcp", w.front())
		if err != nil {
			w.fail(err)
			return
		}
		c = &clientConn{conn, bufio.NewReader(conn)}
		context.AfterFunc(w.ctx, func() { c.Close() })
	}
	t.leave = func() { c.Close() }
	c.Write(w.appendRequest(nil, t)) // after an error, the read fails too
	w.tasks.Go(func() {
		status, cookie, keep := readResponse(c.reader)
		w.post(func() {
			if keep && !t.ended {
				w.idle = append(w.idle, c)
			} else {
				c.Close()
			}
			w.finish(t, status, cookie)
		})
	})
}

func readResponse(r *bufio.Reader) (status int, cookie string, keepAlive bool) {
	res, err := http.ReadResponse(r, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, res.Body)
	}
	if err != nil {
		return statusBroken, "", false
	}
	for _, c := range res.Cookies() {
		cookie = c.Value
	}
	if grpc := res.Header.Get("Grpc-Status"); grpc != "" && grpc != "0" {
		return statusError, cookie, !res.Close
	}
	return res.StatusCode, cookie, !res.Close
}

// realProcess serves the connections that a node's process passes on.
type realProcess struct {
	*realWorld
	model  *process
	server http.Server
	kill   func()
	stdin  io.Closer // closing it closes the node's port
}

func (w *realWorld) startProcess(model *process) {
	listener, err := net.Listen("tcp", w.address(0))
	if err != nil {
		w.fail(err)
		return
	}
	ctx, cancel := context.WithCancel(w.ctx)
	p := &realProcess{realWorld: w, model: model, kill: cancel}
	p.server.Handler = p
	w.tasks.Go(func() { p.server.Serve(listener) })
	context.AfterFunc(ctx, func() { p.server.Close() })
	cmd := exec.CommandContext(ctx, w.programs.Self, "-relay", w.addressOf(model.node.number)+","+listener.Addr().String())
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		w.fail(err)
		return
	}
	p.stdin = stdin
	_, err = stdout.Read(make([]byte, 1)) // it listens
	w.fail(err)
	w.tasks.Go(func() { cmd.Wait() })
	model.conns = append(model.conns, p)
}

func (p *realProcess) reset() { p.kill() }

func (p *realProcess) closeIdle() {
	p.stdin.Close()
	p.server.SetKeepAlivesEnabled(false)
}

func (p *realProcess) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	status := make(chan int, 1)
	j := &job{respond: func(s int) { status <- s }}
	p.post(func() {
		if id, err := strconv.Atoi(r.Header.Get("X-Try")); err == nil {
			j.try = p.tries[id]
			p.model.submit(j)
		} else if found := p.check(p.model.node); found == checkPasses {
			status <- http.StatusOK
		} else if found != checkHangs {
			status <- http.StatusServiceUnavailable
		}
	})
	select {
	case <-r.Context().Done():
		p.post(func() { j.closed = true })
		panic(http.ErrAbortHandler)
	case s := <-status:
		if p.Scene.GRPC && r.Method == http.MethodPost {
			rw.Header().Set("Content-Type", "application/grpc")
			rw.Header().Set("Grpc-Status", grpcStatus(s))
			s = http.StatusOK
		}
		rw.WriteHeader(s)
	}
}
