package supervisor

import (
	"context"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
	"roost/internal/services/lifecycle"
	"roost/internal/services/sockets"
)

// end asks the program to exit. A docker command that has not yet started its container keeps
// running until agent.take receives the container and kills it. Stopping the command earlier could
// leave behind a container that was created but never started, and that blocks its name.
func (i *instance) end(p *program) {
	g := p.group
	g.beginWrites()
	switch {
	case g.left() != g.Group:
		p.awaitsSignal = true
		i.service.running.Go(func() { // the engine may be slow
			sig := g.engine.findContainer(context.Background()).stopSignal()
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

// beginWrites must precede the signal, so that a file which the program opens to save its data does not count as its log.
func (p *processes) beginWrites() { p.meter = group.NewMeter(p.writers()) }

// writes returns what a program that listens on port has written since the last call.
func (p *processes) writes(port uint16) (w lifecycle.Writes) {
	pids := p.writers()
	if p.meter == nil { // after an upgrade
		p.meter = new(group.Meter)
	}
	w.Bytes, w.AwaitsDisk = p.meter.Read(pids)
	c, _ := sockets.Observe(port, pids...) // without connections, the disk decides
	w.Bytes += p.uploads.Advance(c.Uploaded)
	return w
}
