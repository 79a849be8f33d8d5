package listen

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Socket is an open listener and its configured address.
type Socket struct {
	Address  string
	Listener net.Listener
}

// Handover holds the descriptors and environment that another process needs to serve our sockets,
// alongside this process or instead of it.
type Handover struct {
	Files     []*os.File // the other process's descriptors, starting at 3
	Env       string     // NAME=VALUE to add to its environment
	listeners []net.Listener
}

// HandOver duplicates the sockets for a process that will [Inherit] them. Our own listeners are
// unaffected. The receiver identifies the sockets that this process itself inherited. Close the
// Handover once the other process has started.
func (in *Inherited) HandOver(open []Socket) (*Handover, error) {
	h := &Handover{}
	var what []socketInfo
	for i, s := range open {
		for _, ln := range sockets([]net.Listener{s.Listener}) {
			f, err := duplicate(ln, s.Address)
			if err != nil {
				h.Close()
				return nil, fmt.Errorf("duplicate the socket of %s: %w", s.Address, err)
			}
			h.Files = append(h.Files, f)
			h.listeners = append(h.listeners, ln)
			what = append(what, socketInfo{Address: s.Address, Listener: i, Foreign: in.isForeign(ln)})
		}
	}
	text, err := json.Marshal(what)
	if err != nil {
		panic(err) // marshaling these types cannot fail
	}
	h.Env = Variable + "=" + string(text)
	return h, nil
}

// Taken records that the other process is serving. That process now owns the paths of unix sockets,
// so closing our listeners no longer removes them.
func (h *Handover) Taken() {
	for _, ln := range h.listeners {
		if u, ok := ln.(*net.UnixListener); ok {
			u.SetUnlinkOnClose(false)
		}
	}
}

// Close closes the duplicates. The listeners of both processes stay open.
func (h *Handover) Close() {
	for _, f := range h.Files {
		f.Close()
	}
}

// duplicate returns a duplicate of socket's descriptor. It avoids the listener's File method,
// because os/exec would put that file into blocking mode, which applies to all duplicates of a
// socket. Whenever the other process accepted a connection first, our listener would then block in
// accept, where Close cannot interrupt it.
func duplicate(socket any, name string) (*os.File, error) {
	fd, err := duplicateFD(socket)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

func duplicateFD(socket any) (fd int, err error) {
	sc, ok := socket.(syscall.Conn)
	if !ok {
		return 0, fmt.Errorf("%T is not a socket", socket)
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return 0, err
	}
	var derr error
	if err := raw.Control(func(s uintptr) { fd, derr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return 0, err
	}
	return fd, derr
}

// Files returns duplicates of a listener's sockets. They keep queued connections alive after the
// listener is closed.
func Files(ln net.Listener) (files []*os.File, err error) {
	for _, one := range sockets([]net.Listener{ln}) {
		f, err := duplicate(one, "")
		if err != nil {
			for _, f := range files {
				f.Close()
			}
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// FromFiles returns a single listener for any number of sockets on one address. It closes the
// files.
func FromFiles(files []*os.File) (net.Listener, error) {
	var lns []net.Listener
	var errs []error
	for _, f := range files {
		ln, err := net.FileListener(f)
		f.Close() // the listener has a duplicate
		if err == nil {
			ln, err = newLazyListener(ln)
		}
		if err == nil {
			lns = append(lns, ln)
		}
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		closeAll(lns)
		return nil, err
	}
	return joinListeners(lns), nil
}
