package supervisor

import (
	"slices"

	"roost/internal/services/launch"
)

// queue is where the clients of an instance wait until its program accepts them.
type queue interface {
	// socket returns the listener for a program that binds family f.
	socket(p *program, f launch.Family) (*socket, error)
	// own returns the sockets whose queued clients no other instance would accept.
	own(p *program) []*socket
	// admit starts or stops sending new clients to a running program.
	admit(p *program, on bool)
	// divert permanently stops sending new clients to a program that is about to be stopped.
	divert(p *program)
	// leave takes back the sockets of a program that has exited. If the instance was restarted
	// immediately, next is its new program.
	leave(p, next *program)
}

// frontQueue is the queue of the first instance. It consists of the address's front sockets, which
// also hold clients while no program is running.
type frontQueue struct{}

func (frontQueue) socket(p *program, f launch.Family) (*socket, error) {
	_, families := p.held()
	return p.address.listener(f, slices.Contains(families, launch.IPv4))
}

func (frontQueue) own(p *program) []*socket  { return p.taken }
func (frontQueue) admit(p *program, on bool) { p.address.take(p.taken, on) }
func (frontQueue) divert(p *program)         { p.address.divert(p.taken) }
func (frontQueue) leave(p, _ *program)       { p.address.leave(p.taken) }

// separateQueue has its own sockets, to which the kernel sends a share of the new connections. That
// adds no overhead, but does not help clients that are already queued on another socket.
type separateQueue struct{}

func (separateQueue) socket(p *program, f launch.Family) (*socket, error) {
	return p.address.another(f, p.taken)
}
func (separateQueue) own(p *program) []*socket  { return p.taken }
func (separateQueue) admit(p *program, on bool) { p.address.take(p.taken, on) }
func (separateQueue) divert(p *program)         { p.address.divertFrom(p.taken) }

func (separateQueue) leave(p, next *program) {
	p.address.take(p.taken, false)
	var unused []*socket
	for _, s := range p.taken {
		if next != nil && next.address == p.address && s.left == 0 { // its clients wait for the next program
			next.taken = append(next.taken, s)
		} else {
			unused = append(unused, s)
		}
	}
	p.address.abandon(unused)
}

// sharedQueue accepts from the front sockets together with the first instance. Only its gate can
// keep clients away from such a program.
type sharedQueue struct{}

func (sharedQueue) socket(p *program, f launch.Family) (*socket, error) { return p.address.shared(f) }
func (sharedQueue) own(*program) []*socket                              { return nil }
func (sharedQueue) admit(p *program, on bool)                           { p.admit(on) }
func (sharedQueue) divert(p *program)                                   { p.admit(false) }
func (sharedQueue) leave(_, _ *program)                                 {}

func (i *instance) shares() bool { return i.queue == sharedQueue{} }

func (i *instance) usesFront() bool { return i.queue != separateQueue{} }
