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
)

const (
	// maxList is how many bytes a file or the output of a command may have.
	maxList = 64 << 10
	// askLimit bounds a command or a look-up. The command line of a cloud takes some seconds.
	askLimit = 30 * time.Second
)

func readFile(name string) answer {
	file, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a named pipe would wait for a writer
	if err != nil {
		return answer{err: err}
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && !info.Mode().IsRegular() {
		return answer{err: errors.New("it is not a regular file")}
	}
	text, err := io.ReadAll(io.LimitReader(file, maxList+1))
	if err != nil {
		return answer{err: err}
	}
	return parse(text)
}

func runCommand(ctx context.Context, command []string, dir string) answer {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	var stdout, stderr output
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &stdout, &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // with its children
	cmd.WaitDelay = time.Second                                                          // one of them may keep the pipes open
	err := cmd.Run()
	switch said := bytes.TrimSpace(stderr); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return parse(stdout)
	case ctx.Err() != nil:
		err = fmt.Errorf("it did not end within %v", askLimit)
	case len(said) > 0:
		err = fmt.Errorf("%w: %.200q", err, said[bytes.LastIndexByte(said, '\n')+1:])
	}
	return answer{err: err}
}

// output keeps enough to tell whether it was too much.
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
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	var records []*net.SRV
	_, records, a.err = resolver.LookupSRV(ctx, "", "", name)
	for _, r := range records {
		if r.Target != "." && r.Port != 0 && len(a.addresses) < seedlist.MaxSeeds { // "." says that there is none: RFC 2782
			a.addresses = append(a.addresses, net.JoinHostPort(r.Target, strconv.Itoa(int(r.Port))))
		}
	}
	return a
}
