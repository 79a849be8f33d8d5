package engine

import (
	"crypto/tls"
	"math/rand/v2"
	"net"
	"time"

	"roost/internal/traffic/engine/kernel"
)

// Stepped is an engine with one loop, which a simulation turns in virtual time. It serves the first
// listener of the snapshots, in clear text.
type Stepped struct {
	*Engine
	loop *loop
}

// NewStepped returns an engine that accepts from the descriptor 0 of k. The kernel must not block, and
// opts.Clock must be set. The seed determines all random numbers.
func NewStepped(opts Options, k kernel.Kernel, seed uint64) *Stepped {
	e, _ := newEngine(opts, func() (kernel.Kernel, error) { return k, nil }) // only opening can fail
	l := e.loops[0]
	l.seed = seed
	l.env.Random = rand.New(rand.NewPCG(seed, 1)).Uint64
	ln := &listener{engine: e, source: noListener{}, tlsConfig: func() *tls.Config { return nil }}
	ln.refs.Store(1)
	ln.openSockets.Store(1)
	e.register(ln)
	l.addSocket(ln, 0)
	return &Stepped{e, l}
}

// Turn handles the pending events, and returns the time until the loop needs another turn.
func (s *Stepped) Turn() time.Duration {
	s.loop.turn()
	return s.loop.waitTime()
}

type noListener struct{ net.Listener }

func (noListener) Addr() net.Addr { return &net.TCPAddr{} }
