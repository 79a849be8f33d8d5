package seeds

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"roost/internal/cluster/seeds/seedlist"
	"roost/internal/core"
)

const (
	// maxList is the maximum size of a seed file or of a command's output, in bytes.
	maxList = 64 << 10
	// lookupTimeout is the timeout for a command or DNS lookup. Cloud CLIs take several seconds.
	lookupTimeout = 30 * time.Second
)

func readFile(name string) answer {
	file, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // do not block on a named pipe
	if err != nil {
		return answer{err: err}
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && !info.Mode().IsRegular() {
		return answer{err: errors.New("not a regular file")}
	}
	text, err := io.ReadAll(io.LimitReader(file, maxList+1))
	if err != nil {
		return answer{err: err}
	}
	return parse(text)
}

func runCommand(ctx context.Context, command []string, dir string) answer {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var stdout, stderr output
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Kill the command's children too.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	// A child may keep the pipes open.
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	switch message := bytes.TrimSpace(stderr); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return parse(stdout)
	case ctx.Err() != nil:
		err = fmt.Errorf("command did not finish within %v", lookupTimeout)
	case len(message) > 0:
		err = fmt.Errorf("%w%s%.200q", err, core.OutputMark, message[bytes.LastIndexByte(message, '\n')+1:])
	}
	return answer{err: err}
}

// output is a buffer that keeps at most maxList+1 bytes, enough to detect oversized output.
type output []byte

func (o *output) Write(b []byte) (int, error) {
	*o = append(*o, b[:min(len(b), maxList+1-len(*o))]...)
	return len(b), nil
}

func parse(text []byte) (a answer) {
	if len(text) > maxList {
		return answer{err: fmt.Errorf("the list has more than %d bytes", maxList)}
	}
	a.addresses, a.notes = seedlist.Parse(text)
	return a
}

func lookUpSRV(ctx context.Context, resolver *net.Resolver, name string) (a answer) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var records []*net.SRV
	_, records, a.err = resolver.LookupSRV(ctx, "", "", name)
	for _, r := range records {
		// A target of "." means that the service is not available (RFC 2782).
		if r.Target != "." && r.Port != 0 && len(a.addresses) < seedlist.MaxSeeds {
			a.addresses = append(a.addresses, net.JoinHostPort(r.Target, strconv.Itoa(int(r.Port))))
		}
	}
	return a
}
