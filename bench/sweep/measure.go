package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// stepTimeout ends a step that hangs.
const stepTimeout = time.Minute

type timing struct {
	step string
	took time.Duration
}

// trial is one site at one size, in a folder of its own.
type trial struct {
	roost, dir string
	files      files
	front      string // the address of the balancer's listener
	admin      *http.Client
	clients    *http.Client
	balancers  []*exec.Cmd // each leads a process group, which includes its upgrades
}

// measure returns the times of a site's steps.
func measure(ctx context.Context, roost string, s *site, size int) (times []timing, err error) {
	dir, err := os.MkdirTemp("", "sweep")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	nodes, err := net.Listen("tcp4", ":0") // for all addresses of 127.0.0.0/8
	if err != nil {
		return nil, err
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	defer server.Close()
	serving.Go(func() { server.Serve(nodes) })

	t := &trial{roost: roost, dir: dir, clients: &http.Client{Transport: &http.Transport{}}}
	t.admin = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", t.path("roost.sock"))
	}}}
	defer t.kill()
	t.files.nodePort = nodes.Addr().(*net.TCPAddr).Port
	t.files.others = map[string]string{}
	s.write(&t.files, size)
	if err := t.writeFiles(); err != nil {
		return nil, err
	}
	for _, step := range stepsOf(s) {
		took, err := t.best(ctx, step)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", step, err)
		}
		times = append(times, timing{step, took})
	}
	return times, nil
}

func (t *trial) path(name string) string { return filepath.Join(t.dir, name) }

func freeAddress() (string, error) {
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer ln.Close()
	return ln.Addr().String(), nil
}

func (t *trial) writeFiles() (err error) {
	t.front, err = freeAddress()
	if err != nil {
		return err
	}
	admin, err := freeAddress()
	if err != nil {
		return err
	}
	fmt.Fprintf(&t.files.rest, "state: %q\nadmin: { listen: %q, socket: %q }\nlisteners:\n  web: { address: %q }\n", t.path("state"), admin, t.path("roost.sock"), t.front)
	if strings.HasPrefix(t.files.rest.String(), "tls:") {
		t.files.rest.WriteString("  secure: { address: \"127.0.0.1:0\", tls: true }\n")
	}
	for name, text := range t.files.others {
		err = errors.Join(err, os.WriteFile(t.path(name), []byte(text), 0o600))
	}
	return errors.Join(err, t.writeConfig())
}

func (t *trial) writeConfig() error {
	f := &t.files
	text := f.rest.String() + "pools:\n" + f.pools.String() + "routes:\n" + f.routes.String()
	if err := os.WriteFile(t.path("new.yaml"), []byte(text), 0o600); err != nil {
		return err
	}
	return os.Rename(t.path("new.yaml"), t.path("roost.yaml"))
}

func (t *trial) kill() {
	for _, cmd := range t.balancers {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
	}
}

// best returns the shortest time of a step. A slow step is not repeated, because noise matters little to it.
func (t *trial) best(ctx context.Context, step string) (best time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	best = stepTimeout
	for round := 0; round == 0 || (round < 3 && canRepeat(step) && best < noticeable); round++ {
		began := time.Now()
		if err := t.run(ctx, step); err != nil {
			return 0, err
		}
		best = min(best, time.Since(began))
	}
	return best, nil
}

func (t *trial) run(ctx context.Context, step string) error {
	switch step {
	case firstStart, restart:
		return t.start(ctx)
	case traffic:
		return t.sendRequests(ctx)
	case signUp:
		return t.signUp(ctx)
	case changedReload:
		t.files.routes.WriteString("  - { match: { host: new.example }, respond: 204 }\n")
		if err := t.writeConfig(); err != nil {
			return err
		}
		step = "reload"
	}
	if path, isGet := strings.CutPrefix(step, "GET "); isGet {
		return get(ctx, t.admin, "http://localhost"+path, "localhost", "")
	}
	var stderr bytes.Buffer
	cmd := t.command(ctx, strings.Fields(step)...)
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w: %.500s", err, &stderr)
	}
	return nil
}

func (t *trial) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, t.roost, args...)
	cmd.Dir = t.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.dir, "ROOST_SOCKET=" + t.path("roost.sock")}
	return cmd
}

// start starts the balancer, and waits for its first response.
func (t *trial) start(ctx context.Context) error {
	log, err := os.Create(t.path("log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := t.command(context.Background(), "serve", "-c", "roost.yaml", "--drain", "1s", "--drain-delay", "0s")
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	t.balancers = append(t.balancers, cmd)
	if err := t.awaitKey(ctx, "key0"); err != nil {
		text, _ := os.ReadFile(log.Name())
		return fmt.Errorf("%w: %.500s", err, text)
	}
	return nil
}

func (t *trial) sendRequests(ctx context.Context) error {
	for i := range 1000 {
		if err := t.ask(ctx, "key"+strconv.Itoa(i)); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) signUp(ctx context.Context) error {
	f, err := os.OpenFile(t.path("tenants.csv"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString("newcomer,n1\n")
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return t.awaitKey(ctx, "newcomer")
}

func (t *trial) ask(ctx context.Context, key string) error {
	return get(ctx, t.clients, "http://"+t.front+"/", "h0.example", key)
}

// awaitKey repeats a request until it succeeds.
func (t *trial) awaitKey(ctx context.Context, key string) error {
	for {
		err := t.ask(ctx, key)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// get reads a whole response, which must be a success.
func get(ctx context.Context, c *http.Client, url, host, key string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Host = host
	req.Header.Set("X-Key", key)
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("status %d: %.300s", resp.StatusCode, text)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
