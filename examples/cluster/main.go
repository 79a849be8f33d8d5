// Command cluster runs three balancers as one cluster, in which every balancer sends a given key to
// the same node. It then kills one balancer, without affecting clients of the others, and restarts
// it. No key moves.
//
//	go run ./examples/cluster
//
// It prints the commands that it runs. A real cluster uses the same commands, with each balancer on
// its own machine.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"roost"
)

func main() {
	lasts := flag.Duration("for", 0, "end so long after the show; without it at Ctrl-C")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *lasts); err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}

const (
	// agreeWithin is the timeout for the balancers to converge. It is generous even for a busy
	// machine.
	agreeWithin = 30 * time.Second
	// callTime is the timeout for one request. The nodes respond within a millisecond.
	callTime = 5 * time.Second
)

// show is the example cluster. All its files are in one directory.
type show struct {
	dir       string
	out       io.Writer
	balancers []*balancer
	client    *http.Client
}

type balancer struct {
	name    string
	address string // listen address for clients
	args    []string
	cmd     *exec.Cmd // nil after it was killed
}

func run(ctx context.Context, out io.Writer, lasts time.Duration) (err error) {
	dir, err := os.MkdirTemp("", "roost") // keep it short, since socket paths are limited in length
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s := &show{dir: dir, out: out, client: &http.Client{Timeout: callTime, Transport: &http.Transport{DisableKeepAlives: true}}}
	fmt.Fprintln(out, "building roost; the first time takes a while")
	if text, err := exec.CommandContext(ctx, "go", "build", "-o", filepath.Join(dir, "roost"), reflect.TypeFor[roost.Router]().PkgPath()+"/cmd/roost").CombinedOutput(); err != nil {
		return fmt.Errorf("build roost: %w\n%s", err, text)
	}
	nodes, closeNodes, err := startNodes(4)
	if err != nil {
		return err
	}
	defer closeNodes()
	if err := s.plan(nodes); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.end()) }()
	if err := s.play(ctx); err != nil || ctx.Err() != nil {
		return ignoreEnd(ctx, err)
	}
	fmt.Fprintf(out, "\nAll of it is in %s until Ctrl-C. From another terminal:\n  cd %s && ./roost members --socket lb2/roost.sock\n  curl http://%s/r/app/hello\n",
		dir, dir, s.balancers[1].address)
	if lasts > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lasts)
		defer cancel()
	}
	<-ctx.Done()
	return nil
}

// ignoreEnd drops errors that are caused by Ctrl-C.
func ignoreEnd(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// startNodes starts servers that respond with their names. list is the value for --nodes.
func startNodes(n int) (list string, stop func(), err error) {
	var servers []*http.Server
	var ended sync.WaitGroup
	stop = func() {
		for _, s := range servers {
			s.Close()
		}
		ended.Wait()
	}
	var all []string
	for i := range n {
		name := fmt.Sprintf("node%d", i+1)
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			stop()
			return "", nil, err
		}
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, name) }), ReadHeaderTimeout: callTime}
		servers = append(servers, s)
		all = append(all, name+"="+ln.Addr().String())
		ended.Go(func() { s.Serve(ln) })
	}
	return strings.Join(all, ","), stop, nil
}

// plan generates the gossip key and each balancer's arguments. The other balancers join the first.
func (s *show) plan(nodes string) error {
	ports, err := free(6)
	if err != nil {
		return err
	}
	key, err := s.roost(context.Background(), "keygen")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(s.dir, "gossip.key"), key, 0o600); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "$ roost keygen > gossip.key\n")
	for i := range 3 {
		b := &balancer{name: fmt.Sprintf("lb%d", i+1), address: ports[i]}
		b.args = []string{"serve", "--member", b.name, "--listen", b.address, "--nodes", nodes, "--gossip-key", "gossip.key", "--gossip", ports[3+i]}
		if i > 0 {
			b.args = append(b.args, "--join", ports[3])
		}
		b.args = append(b.args, "--state", b.name, "--admin", "off")
		s.balancers = append(s.balancers, b)
	}
	return nil
}

// free finds unused addresses.
func free(n int) (addresses []string, err error) {
	for range n {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer ln.Close() // keep it open until all are found, so that the ports differ
		addresses = append(addresses, ln.Addr().String())
	}
	return addresses, nil
}

// play starts the balancers, kills the leader while clients call the others, and starts it again.
func (s *show) play(ctx context.Context) error {
	for _, b := range s.balancers {
		if err := s.start(b); err != nil {
			return err
		}
	}
	if err := s.agree(ctx, 3); err != nil {
		return err
	}
	fmt.Fprintln(s.out, "\nThree balancers, one cluster:")
	if err := s.look(ctx, s.balancers[0]); err != nil {
		return err
	}

	view, err := s.see(ctx, s.balancers[0])
	if err != nil {
		return err
	}
	at := max(0, slices.IndexFunc(s.balancers, func(b *balancer) bool { return b.name == view.Leader }))
	first := s.balancers[at]
	rest := slices.Delete(slices.Clone(s.balancers), at, at+1)
	fmt.Fprintf(s.out, "\n$ kill -9 %d    # %s, which leads; all the while the others are asked\n", first.cmd.Process.Pid, first.name)
	asking, stop := context.WithCancel(ctx)
	asked := make(chan [2]int, 1)
	go func() { asked <- s.ask(asking, rest) }()
	first.cmd.Process.Kill()
	first.cmd.Wait() // the error only reports the kill
	first.cmd = nil
	err = s.agree(ctx, 2)
	stop()
	calls := <-asked
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "%d calls to the others meanwhile, %d failed:\n", calls[0], calls[1])
	if err := s.look(ctx, rest[0]); err != nil {
		return err
	}

	fmt.Fprintln(s.out, "\nIt returns:")
	if err := s.start(first); err != nil {
		return err
	}
	if err := s.agree(ctx, 3); err != nil {
		return err
	}
	return s.look(ctx, rest[0])
}

func (s *show) start(b *balancer) error {
	fmt.Fprintf(s.out, "$ roost %s &\n", strings.Join(b.args, " "))
	log, err := os.OpenFile(filepath.Join(s.dir, b.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child has its own descriptor
	b.cmd = exec.Command(filepath.Join(s.dir, "roost"), b.args...)
	b.cmd.Dir = s.dir
	b.cmd.Stderr = log
	// Keep Ctrl-C from reaching the balancer, where our SIGTERM would be a second signal and abort
	// requests.
	b.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := b.cmd.Start(); err != nil {
		b.cmd = nil
		return err
	}
	return nil
}

// end stops all balancers, which drain first.
func (s *show) end() error {
	var errs []error
	for _, b := range s.balancers {
		if b.cmd != nil {
			b.cmd.Process.Signal(syscall.SIGTERM) // fails if it has exited, which Wait reports
		}
	}
	for _, b := range s.balancers {
		if b.cmd == nil {
			continue
		}
		if err := b.cmd.Wait(); err != nil {
			log, _ := os.ReadFile(filepath.Join(s.dir, b.name+".log"))
			errs = append(errs, fmt.Errorf("%s: %w\n%s", b.name, err, log))
		}
	}
	return errors.Join(errs...)
}

// roost runs a command and returns its output.
func (s *show) roost(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(s.dir, "roost"), args...)
	var errs bytes.Buffer
	cmd.Dir = s.dir
	cmd.Stderr = &errs
	text, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("roost %s: %w\n%s", args[0], err, errs.String())
	}
	return text, nil
}

// agree waits until every running balancer reaches n members, including itself, and all have the
// same table version.
func (s *show) agree(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		var epochs []string
		for _, b := range s.balancers {
			if b.cmd != nil {
				epochs = append(epochs, s.epochs(ctx, b)...)
			}
		}
		if len(epochs) == n*n && len(slices.Compact(epochs)) == 1 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the balancers do not agree: %w", ctx.Err())
		case <-tick.C:
		}
	}
}

// view has the fields of 'roost members -o json' that are needed here.
type view struct {
	Leader  string
	Members []struct {
		Heard bool
		Epoch string
	}
}

func (s *show) see(ctx context.Context, b *balancer) (v view, err error) {
	text, err := s.roost(ctx, "members", "-o", "json", "--socket", b.name+"/roost.sock")
	if err != nil {
		return v, err
	}
	return v, json.Unmarshal(text, &v)
}

// epochs returns the table version of each member that b reaches, or nil if b does not respond.
func (s *show) epochs(ctx context.Context, b *balancer) (epochs []string) {
	v, _ := s.see(ctx, b)
	for _, m := range v.Members {
		if m.Heard {
			epochs = append(epochs, m.Epoch)
		}
	}
	return epochs
}

// look prints the members as b sees them, and where each balancer sends some keys.
func (s *show) look(ctx context.Context, b *balancer) error {
	text, err := s.roost(ctx, "members", "--socket", b.name+"/roost.sock")
	if err != nil {
		return err
	}
	fmt.Fprintf(s.out, "$ roost members --socket %s/roost.sock\n%s\n%-15s", b.name, text, "KEY")
	for _, b := range s.balancers {
		fmt.Fprintf(s.out, " BY %-6s", strings.ToUpper(b.name))
	}
	fmt.Fprintln(s.out)
	for _, key := range []string{"/r/app/hello", "/r/app/resize", "/r/shop/cart", "/r/shop/pay"} {
		fmt.Fprintf(s.out, "%-15s", key)
		for _, b := range s.balancers {
			home := "-"
			if b.cmd != nil {
				if home, err = s.call(ctx, b, key); err != nil {
					return err
				}
			}
			fmt.Fprintf(s.out, " %-9s", home)
		}
		fmt.Fprintln(s.out)
	}
	return nil
}

// call requests a path from a balancer, and returns the name of the node that responded.
func (s *show) call(ctx context.Context, b *balancer, path string) (node string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.address+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answered %s", b.name, resp.Status)
	}
	return strings.TrimSpace(string(body)), err
}

// ask sends requests to the balancers in turn, up to 200 per second, until ctx is done. It returns
// the number of requests and the number of failures.
func (s *show) ask(ctx context.Context, whom []*balancer) (calls [2]int) {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return calls
		case <-tick.C:
		}
		calls[0]++
		if _, err := s.call(context.WithoutCancel(ctx), whom[i%len(whom)], fmt.Sprintf("/r/app/%d", i%100)); err != nil {
			calls[1]++
		}
	}
}
