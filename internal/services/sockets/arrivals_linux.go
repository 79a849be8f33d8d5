package sockets

import (
	"net/netip"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Arrivals detects new connections on listeners from which another process accepts. Sampling misses
// a connection that the client closes between two samples, and epoll misses one that the program
// has already accepted. Signal-driven I/O (O_ASYNC) reports both.
//
// The first signal turns O_ASYNC off until the next Observe, so further connections cost nothing.
// Each Arrivals has a thread that receives its signals, because os/signal cannot tell which
// descriptor caused one.
type Arrivals struct {
	listeners func() []syscall.Conn
	thread    int
	done      chan struct{} // closed when receive has returned

	mu       sync.Mutex        // guards the fields below
	others   map[uint32]holder // the program's own listeners
	arrived  bool
	expected int       // signals that Ignore has announced
	until    time.Time // when they expire
	closed   bool
}

// arrivalSignal is ignored by default, so it cannot kill a supervisor that is in execve. Unlike a
// real-time signal, it has no queue that could overflow.
const arrivalSignal = unix.SIGWINCH

// ignoreTime is how long Ignore waits for its connection, whose dial may fail.
const ignoreTime = time.Second

// WatchArrivals starts watching the sockets that listeners returns. It calls listeners again for
// each change of O_ASYNC, from any goroutine.
func WatchArrivals(listeners func() []syscall.Conn) *Arrivals {
	a := &Arrivals{listeners: listeners, done: make(chan struct{})}
	a.thread = a.startThread()
	a.take(nil)
	return a
}

// startThread runs receive on a thread of its own, and returns the thread's ID.
func (a *Arrivals) startThread() int {
	id := make(chan int)
	go func() {
		// The thread is never unlocked, so it exits with the goroutine.
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // the main thread's ID outlives execve, and would still get signals
			id <- a.startThread()
			runtime.UnlockOSThread()
			return
		}
		var set unix.Sigset_t
		set.Val[0] = 1 << (arrivalSignal - 1)
		unix.PthreadSigmask(unix.SIG_BLOCK, &set, nil)
		id <- unix.Gettid()
		a.receive(&set)
	}()
	return <-id
}

// receive handles the blocked signals in set until Close is called.
func (a *Arrivals) receive(set *unix.Sigset_t) {
	defer close(a.done)
	for {
		const setSize = 8 // of the kernel's sigset_t
		_, _, errno := unix.Syscall6(unix.SYS_RT_SIGTIMEDWAIT, uintptr(unsafe.Pointer(set)), 0, 0, setSize, 0, 0)
		if errno == unix.EINTR {
			continue
		}
		if !a.signaled() || errno != 0 {
			return
		}
	}
}

// signaled handles one signal. It returns false after Close.
func (a *Arrivals) signaled() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.closed:
		return false
	case a.arrived:
	case a.expected > 0 && time.Now().Before(a.until):
		a.expected--
	default:
		a.arrived = true
		a.setAsync(false)
	}
	return true
}

// Ignore announces a connection that the caller is about to make, so that it is not reported.
func (a *Arrivals) Ignore() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.arrived { // O_ASYNC is off, so no signal will come
		return
	}
	now := time.Now()
	if now.After(a.until) {
		a.expected = 0
	}
	a.expected++
	a.until = now.Add(ignoreTime)
}

// Scope selects the sockets that count for Arrivals.Observe.
type Scope struct {
	Port      uint16
	Processes []int
	Others    bool                             // also watch the listeners that the processes opened themselves
	Skip      func(client netip.AddrPort) bool // reports connections to leave out; may be nil
}

// Observe is like the function Observe, and also reports whether a connection has arrived since the
// previous call.
func (a *Arrivals) Observe(s Scope) (Connections, error) {
	c, others, err := look(s)
	if err != nil {
		return c, err
	}
	if !s.Others {
		others = nil
	}
	c.Arrived = a.take(others)
	return c, nil
}

// take reports whether a connection has arrived, and watches for the next one.
func (a *Arrivals) take(others map[uint32]holder) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	arrived := a.arrived
	if arrived {
		a.arrived = false
		a.expected = 0
	}
	a.others = others
	a.setAsync(true) // even if nothing arrived: listeners may be new, and a program's F_SETFL may clear the flag
	return arrived
}

// Close turns O_ASYNC off and ends the thread. Call it only once.
func (a *Arrivals) Close() {
	a.mu.Lock()
	a.closed = true
	a.setAsync(false)
	unix.Tgkill(unix.Getpid(), a.thread, arrivalSignal)
	a.mu.Unlock()
	<-a.done
}

// setAsync turns the signal on or off for all listeners. The caller holds a.mu.
func (a *Arrivals) setAsync(on bool) {
	set := func(fd int) {
		if !isListener(fd) || signalsProgram(fd) { // the program may have reused the descriptor
			return
		}
		value := 0
		if on {
			if setOwner(fd, a.thread) != nil {
				return
			}
			value = 1
		}
		// The program shares the file status flags. F_SETFL could undo its change of O_NONBLOCK.
		unix.IoctlSetPointerInt(fd, fioAsync, value)
	}
	for _, l := range a.listeners() {
		Control(l, set)
	}
	each(a.others, func(_ uint32, fd int) { set(fd) })
}

// From asm-generic/ioctls.h and asm-generic/fcntl.h.
const (
	fioAsync    = 0x5452
	ownerThread = 0 // F_OWNER_TID
)

// signalsProgram reports whether the program uses signal-driven I/O on a socket itself.
func signalsProgram(fd int) bool {
	if signal, _ := unix.FcntlInt(uintptr(fd), unix.F_GETSIG, 0); signal == int(arrivalSignal) {
		return false
	}
	flags, _ := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	return flags&unix.O_ASYNC != 0
}

// setOwner directs the signals of a socket to one of our threads.
func setOwner(fd, thread int) error {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETSIG, int(arrivalSignal)); err != nil {
		return err
	}
	owner := struct{ kind, id int32 }{ownerThread, int32(thread)}
	if _, _, errno := unix.Syscall(unix.SYS_FCNTL, uintptr(fd), unix.F_SETOWN_EX, uintptr(unsafe.Pointer(&owner))); errno != 0 {
		return errno
	}
	return nil
}
