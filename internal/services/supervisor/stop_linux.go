package supervisor

import (
	"cmp"
	"context"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
	"roost/internal/services/supervisor/output"
)

// end asks the program to exit. A docker command that has not yet started its container keeps
// running until agent.take receives the container and kills it. Stopping the command earlier could
// leave behind a container that was created but never started, and that blocks its name.
func (i *instance) end(p *program) {
	g := p.group
	g.meter = group.NewMeter(g.writers()) // before the signal, so that no file for saved data counts as a log
	i.recordProgram(p)
	switch {
	case g.left() != g.Group:
		p.awaitsSignal = true
		i.service.running.Go(func() { // the engine may be slow
			sig := g.stopSignal()
			i.service.do(func() {
				p.awaitsSignal = false
				i.warn("failed to stop the container", g.program().EndContainer(sig))
			})
		})
	case g.published != nil:
		g.published.stop()
	case !g.awaitsContainer():
		i.warn("failed to stop the program", g.Signal(unix.SIGTERM))
	}
	i.warn("failed to thaw the program", g.Thaw())
}

// writers returns the processes whose writes count as the program's.
func (p *processes) writers() []int {
	g := p.program()
	if p.published != nil && p.published.PID != 0 {
		container, err := group.Of(p.published.PID)
		if err != nil { // it belongs to another user
			return []int{p.published.PID}
		}
		g = container
	}
	pids, _ := g.Processes()
	return pids
}

// stopSignal returns the signal that stops a container. It asks the engine until that has responded once.
func (p *processes) stopSignal() unix.Signal {
	if p.inspected.Load() == nil {
		p.inspected.Store(p.engine.findContainer(context.Background()))
	}
	return p.inspected.Load().stopSignal()
}

// writes returns what a program that listens on port has written since the last call. out has its output.
func (p *processes) writes(port uint16, out *output.Collector) (w lifecycle.Writes) {
	pids := p.writers()
	p.meter = cmp.Or(p.meter, new(group.Meter)) // it is nil after an upgrade
	c, _ := sockets.Observe(port, pids...)      // without connections, the other counters decide
	w.Bytes, w.AwaitsDisk = p.meter.Read(pids, p.unsaved.Advance(map[string]uint64{"clients": c.Served, "output": out.Total.Load()}))
	w.Bytes = max(w.Bytes, p.uploads.Advance(c.Uploaded)) // the Meter misses send(2)
	return w
}
