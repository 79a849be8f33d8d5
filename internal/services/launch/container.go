package launch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
)

// Container is the state that an OCI runtime sends for a container whose seccomp profile has a
// listenerPath and uses SCMP_ACT_NOTIFY for bind and listen. The runtime sends it over a unix
// socket, once per container, before starting the container.
type Container struct {
	ID            string
	PID           int
	Metadata      string   // listenerMetadata of the profile
	Notifications *os.File // seccomp notification descriptor, to pass to Adopt
}

// Receive reads the single message that a runtime sends on conn. The caller should set a deadline.
func Receive(conn *net.UnixConn) (Container, error) {
	const limit = 1 << 20 // the container state includes annotations
	text := make([]byte, 64<<10)
	rights := make([]byte, syscall.CmsgSpace(16*4))
	n, nr, _, _, err := conn.ReadMsgUnix(text, rights)
	if err != nil {
		return Container{}, err
	}
	files, err := filesOf(rights[:nr])
	defer func() {
		for _, f := range files {
			if f != nil {
				f.Close()
			}
		}
	}()
	if err != nil {
		return Container{}, err
	}
	var message struct {
		Fds      []string
		Pid      int
		Metadata string
		State    struct{ ID string }
	}
	// Read only to the end of the JSON value, because runc keeps the connection open.
	all := io.MultiReader(bytes.NewReader(text[:n]), io.LimitReader(conn, limit))
	if err := json.NewDecoder(all).Decode(&message); err != nil {
		return Container{}, fmt.Errorf("read container state: %w", err)
	}
	i := slices.Index(message.Fds, "seccompFd")
	if i < 0 || i >= len(files) {
		return Container{}, errors.New("read container state: no seccompFd")
	}
	c := Container{ID: message.State.ID, PID: message.Pid, Metadata: message.Metadata, Notifications: files[i]}
	files[i] = nil
	return c, nil
}

func filesOf(rights []byte) (files []*os.File, err error) {
	messages, err := syscall.ParseSocketControlMessage(rights)
	if err != nil {
		return nil, err
	}
	for _, m := range messages {
		fds, err := syscall.ParseUnixRights(&m)
		if err != nil {
			return files, err
		}
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "from a container runtime"))
		}
	}
	return files, nil
}
