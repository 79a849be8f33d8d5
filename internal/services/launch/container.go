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

// Container is what an OCI runtime says of a container whose seccomp profile has listenerPath, and an action SCMP_ACT_NOTIFY for bind
// and listen. It says so on a unix socket, once for each container, and then starts it.
type Container struct {
	ID            string
	PID           int
	Metadata      string   // listenerMetadata of the profile
	Notifications *os.File // for Adopt
}

// Receive reads the one message of a runtime's connection. Set a deadline.
func Receive(conn *net.UnixConn) (Container, error) {
	const limit = 1 << 20 // the state of a container has its annotations too
	text, rights := make([]byte, 64<<10), make([]byte, syscall.CmsgSpace(16*4))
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
	all := io.MultiReader(bytes.NewReader(text[:n]), io.LimitReader(conn, limit)) // to the end of the value: runc keeps the connection
	if err := json.NewDecoder(all).Decode(&message); err != nil {
		return Container{}, fmt.Errorf("state of a container: %w", err)
	}
	i := slices.Index(message.Fds, "seccompFd")
	if i < 0 || i >= len(files) {
		return Container{}, errors.New("state of a container: no seccompFd")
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
