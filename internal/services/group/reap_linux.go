package group

import (
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// reapTime is how long an exited child is left unreaped, so that the code that started it can
// collect its exit status.
const reapTime = 2 * time.Second

// ReapOrphans reaps exited children that no other code waits for, until done is closed.
func ReapOrphans(done <-chan struct{}) {
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	defer signal.Stop(ended)
	for {
		found := zombies()
		select {
		case <-time.After(reapTime):
		case <-done:
			return
		}
		for _, p := range found {
			if now, err := readProcess(p.pid); err == nil && now.since == p.since {
				unix.Wait4(p.pid, nil, unix.WNOHANG, nil)
			}
		}
		select {
		case <-ended:
		case <-done:
			return
		}
	}
}

// zombies returns the exited children of this process. It scans /proc only if there is at least
// one.
func zombies() (found []process) {
	var info unix.Siginfo
	if unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) != nil || info.Signo == 0 {
		return nil
	}
	all, _ := readProcesses()
	for _, p := range all {
		if p.state == 'Z' && p.parent == os.Getpid() {
			found = append(found, p)
		}
	}
	return found
}
