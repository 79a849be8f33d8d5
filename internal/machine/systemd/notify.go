// Package systemd reports the state of the process to the service manager (sd_notify(3)).
//
// Notifications are not sent unless NOTIFY_SOCKET is set, as it is by systemd and compatible
// managers. No call takes longer than a second.
//
// After Reloading, the manager waits for Ready, so call Ready even if the reload failed.
package systemd

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sendTimeout is the write timeout for a message, so that a manager with a full queue cannot delay
// traffic.
const sendTimeout = time.Second

// Manages reports whether a service manager started this process and receives its notifications.
func Manages() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// Ready reports that the process is serving, after startup or a reload.
func Ready() error { return Notify("READY=1") }

// Reloading reports that a reload has begun. It includes the timestamp that Type=notify-reload
// requires (systemd 253).
func Reloading() error {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("notify systemd of a reload: read the clock: %w", err)
	}
	return Notify(fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d", now.Nano()/1000))
}

// Stopping reports that the process is draining and will exit.
func Stopping() error { return Notify("STOPPING=1") }

// ExtendTimeout asks the manager to wait at least d from now before it kills a stopping process
// (systemd 236).
func ExtendTimeout(d time.Duration) error {
	return Notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", d.Microseconds()))
}

// Postpone gives a stopping process that is still making progress another minute, which is enough for the rest of a usual stop.
func Postpone() error { return ExtendTimeout(time.Minute) }

// PostponeUntil calls Postpone each second, until ctx is done.
func PostponeUntil(ctx context.Context) {
	for tick := time.Tick(time.Second); ; {
		Postpone() // if that fails, the unit's own limit applies
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}

// MainPID makes pid the main process of the systemd service. With NotifyAccess=main, only the
// current main process may send this.
func MainPID(pid int) error { return Notify(fmt.Sprintf("MAINPID=%d", pid)) }

// Notify sends state, which consists of NAME=VALUE lines, unchanged.
func Notify(state string) error {
	address := os.Getenv("NOTIFY_SOCKET")
	if address == "" {
		return nil
	}
	if address[0] != '/' && address[0] != '@' {
		return fmt.Errorf("notify systemd: NOTIFY_SOCKET %q is neither a path nor an abstract name", address)
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Net: "unixgram", Name: address})
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer conn.Close()
	conn.SetWriteDeadline(time.Now().Add(sendTimeout))
	if _, err := conn.Write([]byte(state)); err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}
