package supervisor

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
)

// orphanTime is how long programs may take to end that a killed supervisor left behind.
const orphanTime = 2 * time.Second

// endOrphans ends what a supervisor before has left that was killed. They accept connections still, but would fail to listen once more.
func (s *supervisor) endOrphans() {
	var left []int // process descriptors
	groups := map[string]*group.Group{}
	mark := []byte("ROOST_GROUP=" + groupPrefix(s.o))
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for variable := range bytes.SplitSeq(text, []byte{0}) {
			if !bytes.HasPrefix(variable, mark) {
				continue
			}
			name := strings.TrimPrefix(string(variable), "ROOST_GROUP=")
			if groups[name] == nil {
				if g, err := group.New(name); err == nil {
					groups[name] = g
					g.Thaw()
				}
			}
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			if g, err := group.Of(pid); err == nil { // a container has a control group of its own
				g.Thaw()
			}
			if fd, err := unix.PidfdOpen(pid, 0); err == nil {
				left = append(left, fd)
				unix.PidfdSendSignal(fd, unix.SIGTERM, nil, 0)
				unix.PidfdSendSignal(fd, unix.SIGCONT, nil, 0)
			}
		}
	}
	end := time.Now().Add(orphanTime)
	for _, fd := range left {
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if n, _ := unix.Poll(poll, int(max(time.Until(end), 0)/time.Millisecond)); n == 0 {
			unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
			unix.Poll(poll, int(orphanTime/time.Millisecond))
		}
		unix.Close(fd)
	}
	for _, g := range groups {
		g.Remove()
	}
	if len(left) > 0 {
		s.log(true, "a supervisor was killed; what it had started was ended, and starts again when it is needed")
	}
}
