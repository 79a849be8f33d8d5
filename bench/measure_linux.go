package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// measure runs one case. It starts and checks all contestants, and then loads them one at a time,
// in rounds. A contestant that fails is marked invalid in its row, without affecting the others.
func (h *harness) measure(ctx context.Context, c Case, rounds int) (Result, error) {
	c, err := h.fit(ctx, c)
	res := Result{Case: c}
	if err != nil {
		return res, err
	}
	if c.Kind == Transfer {
		return h.measureTransfers(ctx, c, rounds)
	}
	proxy, own := h.pins(c)
	if c.Kind == Idle || c.Kind == Flooded {
		rounds = 1 // proxies keep allocated memory, so only the first round is meaningful
	}
	ports, up, err := h.upstream(ctx, c, own)
	if err != nil {
		return res, err
	}
	defer up.stop()
	if c.Kind == Resting {
		return h.measureRest(ctx, c, rounds, ports)
	}
	if c.Kind == Checking {
		return h.measureChecks(ctx, c, rounds, ports, up.cmd.Process.Pid)
	}
	var runners []*runner
	for _, f := range h.entrants(c) {
		row := f.emptyRow()
		r, err := h.checked(ctx, f, c, ports, proxy)
		if ctx.Err() != nil {
			return res, ctx.Err()
		}
		if err != nil {
			row.Invalid = firstLine(err.Error())
		} else {
			defer r.process.stop()
			r.row = len(res.Rows)
			runners = append(runners, r)
		}
		res.Rows = append(res.Rows, row)
	}
	for n := range rounds {
		for _, r := range runners {
			row := &res.Rows[r.row]
			if row.Invalid != "" {
				continue // it has failed earlier
			}
			s, err := h.sample(ctx, c, r, own, up.cmd.Process.Pid)
			if ctx.Err() != nil {
				return res, ctx.Err()
			}
			if err != nil {
				row.Invalid = firstLine(err.Error())
				continue
			}
			row.Rounds = append(row.Rounds, s)
		}
		if c.AddedLatency {
			node := &runner{target: c.target(ports[0], nil), process: up, pids: []int{up.cmd.Process.Pid}}
			s, err := h.sample(ctx, c, node, own)
			if err != nil {
				return res, fmt.Errorf("load a node directly: %w", err)
			}
			res.Direct = append(res.Direct, s)
		}
		h.note("%s: round %d of %d", c.Name, n+1, rounds)
	}
	res.settle()
	if c.Name == saturation {
		h.most = res.slowest()
	}
	return res, nil
}

// pins returns the CPU for the proxy and the CPU for the bench's own processes; -1 means any.
func (h *harness) pins(c Case) (proxy, own int) {
	if c.Pinned {
		return h.cpus[0], h.cpus[1]
	}
	return -1, -1
}

// entrants returns the contestants that run a case.
func (h *harness) entrants(c Case) []found {
	switch {
	case c.Program != "":
		return h.services
	case c.Apps > 0:
		return h.apps
	case c.Agent:
		return h.keys
	case c.Sessions > 0:
		return h.cookies
	case c.Growth != nil:
		return h.sizes
	}
	return slices.DeleteFunc(slices.Clone(h.found), func(f found) bool { return !f.takesPart(c) })
}

func (f found) emptyRow() Row {
	return Row{Name: f.name, Version: firstLine(f.versionOutput), Peer: f.peer, Context: f.context}
}

// fit adapts a case to this machine's throughput and descriptor limit.
func (h *harness) fit(ctx context.Context, c Case) (Case, error) {
	if c.Share > 0 {
		if h.most == 0 {
			i := slices.IndexFunc(cases, func(c Case) bool { return c.Name == saturation })
			if _, err := h.measure(ctx, cases[i], 1); err != nil {
				return c, fmt.Errorf("measure the throughput of the slowest peer: %w", err)
			}
		}
		if h.most == 0 {
			return c, fmt.Errorf("case %s finished no request", saturation)
		}
		c.Rate = c.Share * h.most
	}
	if most := (h.files - spareFiles) / 2; c.Kind == Idle && c.Conns > most {
		h.note("%s: %d connections instead of %d: no more files may be open", c.Name, most, c.Conns)
		c.Conns = most
	}
	if most := h.files - 2*spareFiles; c.Slow > most {
		h.note("%s: %d slow clients instead of %d: no more files may be open", c.Name, most, c.Slow)
		c.Slow = most
	}
	return c, nil
}

// spareFiles is the number of descriptors reserved for a process's other needs.
const spareFiles = 1000

// upstream starts the nodes and returns their ports.
func (h *harness) upstream(ctx context.Context, c Case, cpu int) ([]int, *process, error) {
	env := noGCEnv
	arg := ""
	if c.GRPC {
		env = oneProcEnv
		arg = upstreamGRPC
	} else if c.NodeTLS {
		env = oneProcEnv
		arg = h.tls.both
	} else if c.Kind == Checking {
		arg = upstreamWide
	}
	cmd := prepare(ctx, syscall.SIGKILL, env, h.self, childUpstream, arg)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, nil, fmt.Errorf("make a pipe: %w", err)
	}
	p, err := spawn(cmd, cpu)
	if err != nil {
		return nil, nil, err
	}
	var ports []int
	if err := json.NewDecoder(stdout).Decode(&ports); err != nil {
		p.stop()
		return nil, nil, fmt.Errorf("read the upstream's ports: %w: %w", err, p.death())
	}
	return ports, p, nil
}

// sample measures a contestant once. ours lists the bench's other processes, apart from the load
// generator.
func (h *harness) sample(ctx context.Context, c Case, r *runner, cpu int, ours ...int) (Sample, error) {
	switch c.Kind {
	case Slow:
		return h.slow(ctx, c, r, cpu, ours...)
	case Storm:
		s, err := h.load(ctx, Load{Case: c}, r, cpu, ours...)
		if err == nil {
			err = r.awaitQuiet(ctx) // closing the connections must not slow down the next contestant
		}
		return s, err
	case Idle:
		return h.load(ctx, Load{Case: c, Seconds: restSeconds, Warm: 0.5}, r, cpu, ours...)
	}
	length := h.o.seconds * float64(max(c.Longer, 1))
	load := Load{Case: c, Seconds: length, Warm: length / 4}
	if c.Downloads > 0 {
		return h.besideDownloads(ctx, load, r, cpu, ours...)
	}
	s, err := h.load(ctx, load, r, cpu, ours...)
	if err == nil && c.Realistic {
		err = r.awaitAccessLog(ctx, s.Requests)
	}
	return s, err
}

// restSeconds is how long connections stay idle before their memory is read. It allows for memory
// that is freed late.
const restSeconds = 3

// slow measures a contestant without and then with slow clients.
func (h *harness) slow(ctx context.Context, c Case, r *runner, cpu int, ours ...int) (s Sample, err error) {
	load := Load{Case: c, Seconds: h.o.seconds, Warm: h.o.seconds / 4}
	alone, err := h.load(ctx, load, r, cpu, ours...)
	if err != nil {
		return s, err
	}
	s, err = h.besideSlowClients(ctx, load, r, cpu, ours...)
	s.AloneP99 = alone.P99
	s.Errors += alone.Errors
	s.Wrong += alone.Wrong
	return s, err
}

// besideSlowClients is like load, while the slow clients of the case are connected.
func (h *harness) besideSlowClients(ctx context.Context, load Load, r *runner, cpu int, ours ...int) (s Sample, err error) {
	crowd := Load{Case: load.Case, Port: r.target.port}
	crowd.Case.Conns = load.Case.Slow
	var d Drips
	s, err = h.beside(ctx, childDrip, crowd, &d, load, r, cpu, ours...)
	s.Slow = int64(d.Open)
	s.Cut = int64(d.Cut)
	return s, err
}

// besideDownloads is like load, while other clients download compressed responses.
func (h *harness) besideDownloads(ctx context.Context, load Load, r *runner, cpu int, ours ...int) (s Sample, err error) {
	crowd := Load{Case: load.Case, Port: r.target.port, Warm: load.Warm}
	crowd.Case.Conns = load.Case.Downloads
	crowd.Case.Path = cmp.Or(load.Case.DownloadPath, pathJSON1M)
	crowd.Case.Rate = 0
	var downloads Sample
	s, err = h.beside(ctx, childDownload, crowd, &downloads, load, r, cpu, ours...)
	s.Size = downloads.Size
	s.Compressed = downloads.Compressed
	s.Plain = downloads.Plain
	return s, err
}

// beside is like load, while a child in the given role runs the clients of crowd. The child prints a
// report when it is ready, and another when its input ends.
func (h *harness) beside(ctx context.Context, role string, crowd Load, report any, load Load, r *runner, cpu int, ours ...int) (s Sample, err error) {
	arg, err := json.Marshal(crowd)
	if err != nil {
		return s, fmt.Errorf("send the job to the child process: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, load.limit()+crowdTimeout)
	defer cancel()
	cmd := prepare(ctx, syscall.SIGKILL, oneProcEnv, h.self, role, string(arg))
	in, err := cmd.StdinPipe()
	if err != nil {
		return s, fmt.Errorf("make a pipe: %w", err)
	}
	out, its, err := os.Pipe() // cmd.StdoutPipe would be closed at exit, losing the final report
	if err != nil {
		return s, fmt.Errorf("make a pipe: %w", err)
	}
	defer out.Close()
	cmd.Stdout = its
	p, err := spawn(cmd, cpu)
	its.Close()
	if err != nil {
		return s, err
	}
	defer p.stop()
	reports := json.NewDecoder(out)
	if err := reports.Decode(report); err != nil {
		p.stop()
		return s, fmt.Errorf("wait for the other clients: %w: %w", err, p.death())
	}
	if s, err = h.load(ctx, load, r, cpu, append(ours, cmd.Process.Pid)...); err != nil {
		return s, err
	}
	in.Close()
	if err := reports.Decode(report); err != nil {
		p.stop()
		return s, fmt.Errorf("read the results of the other clients: %w: %w", err, p.death())
	}
	return s, nil
}

// crowdTimeout is the timeout for opening thousands of connections, including TLS handshakes.
const crowdTimeout = time.Minute

// limit returns the timeout for the load generator, in case it hangs: twice the expected duration,
// plus its own timeouts.
func (l *Load) limit() time.Duration {
	d := 2*seconds(l.Warm+l.Seconds) + dialTimeout + grace
	if l.Case.Kind == Idle || l.Case.Kind == Flooded || l.Case.Kind == Storm {
		d += crowdTimeout
	}
	return d
}

// load runs the load generator against a contestant once.
func (h *harness) load(ctx context.Context, load Load, r *runner, cpu int, ours ...int) (Sample, error) {
	load.Port = r.target.port
	load.PIDs = r.pids
	load.Ours = ours
	load.Case.Apps = r.apps
	load.Sessions = r.sessions
	load.MainThread = r.name == blindRelay
	arg, err := json.Marshal(load)
	if err != nil {
		return Sample{}, fmt.Errorf("send the job to the child process: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, load.limit())
	defer cancel()
	env := noGCEnv
	if c := load.Case; c.Front == TLS || c.Streams > 0 || c.Kind == Idle || c.Kind == Flooded || (c.Gzip && c.Downloads == 0) {
		env = oneProcEnv
	}
	cmd := prepare(ctx, syscall.SIGKILL, env, h.self, childLoad, string(arg))
	var stderr strings.Builder
	cmd.Stdout = &stderr
	p, err := spawn(cmd, cpu)
	if err != nil {
		return Sample{}, err
	}
	<-p.exited
	if !cmd.ProcessState.Success() {
		return Sample{}, p.death()
	}
	var s Sample
	if err := json.Unmarshal([]byte(stderr.String()), &s); err != nil {
		return s, fmt.Errorf("read the load generator's sample: %w", err)
	}
	return s, nil
}
