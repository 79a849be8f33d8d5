//go:build amd64 || arm64

package launch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// find returns the path of the command's executable. If PATH has several matches, it returns the
// first that the program's user may execute.
func (p Program) find() (string, error) {
	if p.Dir != "" {
		if info, err := os.Stat(p.Dir); errors.Is(err, fs.ErrNotExist) || (err == nil && !info.IsDir()) {
			return "", fmt.Errorf("%w: %s", ErrNoDirectory, p.Dir)
		}
	}
	if len(p.Command) == 0 || p.Command[0] == "" {
		return "", fmt.Errorf("%w: the command is empty", ErrNotFound)
	}
	name := p.Command[0]
	path := ""
	for _, variable := range p.Environment {
		if value, ok := strings.CutPrefix(variable, "PATH="); ok {
			path = value
		}
	}
	files := []string{name}
	switch {
	case !strings.Contains(name, "/"):
		files = filepath.SplitList(path)
		for i, dir := range files {
			files[i] = filepath.Join(dir, name)
		}
	case !filepath.IsAbs(name):
		files[0] = filepath.Join(p.Dir, name)
	}
	found := ""
	for _, file := range files {
		file, err := filepath.Abs(file) // the program starts in a different directory
		if err != nil {
			return "", err
		}
		if info, err := os.Stat(file); (err != nil && !errors.Is(err, fs.ErrPermission)) || (err == nil && info.IsDir()) {
			continue
		}
		if p.barrier(file) == "" {
			return file, nil
		}
		if found == "" {
			found = file
		}
	}
	switch {
	case found != "":
		return found, nil // let the kernel decide, since mode bits are not the only permissions
	case strings.Contains(name, "/"):
		return "", fmt.Errorf("%w: %s", ErrNotFound, files[0])
	}
	return "", fmt.Errorf("%w: %s is not in PATH=%s", ErrNotFound, name, path)
}

// Check returns an error if Start is certain to fail, because the command or directory is missing
// or the command is not executable.
func (p Program) Check() error {
	path, err := p.find()
	if err == nil && p.Credential == nil && errors.Is(unix.Access(path, unix.X_OK), unix.EACCES) {
		err = p.explain(path, syscall.EACCES)
	}
	return err
}

// Cmd returns a command for a short-lived program whose calls are not intercepted. Like Start, it
// uses the program's own PATH, and a new session.
func (p Program) Cmd(ctx context.Context) (*exec.Cmd, error) {
	path, err := p.find()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, path, p.Command[1:]...)
	cmd.Dir = p.Dir
	cmd.Env = append([]string{}, p.Environment...) // nil would inherit our environment
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: p.Credential}
	return cmd, nil
}

// explain returns a clearer error for a failure to execute an existing file.
func (p Program) explain(file string, err error) error {
	switch {
	case errors.Is(err, syscall.EACCES):
		for _, path := range []string{p.Dir, file} {
			barrier := p.barrier(path)
			if info, err := os.Stat(barrier); err != nil || !info.IsDir() {
				continue
			}
			if barrier == path {
				return fmt.Errorf("%w: %s may not enter %s", ErrNotAllowed, p.user(), path)
			}
			return fmt.Errorf("%w: %s may not enter %s, which leads to %s", ErrNotAllowed, p.user(), barrier, path)
		}
		if p.barrier(file) != "" {
			return fmt.Errorf("%w: %s may not execute %s; allow it with chmod +x", ErrNotAllowed, p.user(), file)
		}
		return fmt.Errorf("%w: start %s: %w", ErrNotAllowed, file, err) // for example, a noexec mount
	case errors.Is(err, syscall.EPERM) && p.Credential != nil:
		return fmt.Errorf("%w: only root can start a program as %s", ErrNotAllowed, p.user())
	case errors.Is(err, syscall.ENOENT):
		return fmt.Errorf("%w: %s exists, but its interpreter does not", ErrNotFound, file)
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%w: %s is neither a program for this machine nor a script that begins with a line like #!/bin/sh", ErrNotAllowed, file)
	}
	return err
}

// barrier returns the first prefix of path, or of its symlink target, for which the program's user
// lacks search or execute permission according to the mode bits. It returns "" if there is none.
func (p Program) barrier(path string) string {
	paths := []string{path}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		paths = append(paths, target)
	}
	for _, path := range paths {
		for end := 1; end <= len(path); end++ {
			if end > 1 && end < len(path) && path[end] != '/' {
				continue
			}
			info, err := os.Stat(path[:end])
			if err != nil {
				break // we cannot inspect the rest either
			}
			if !p.mayExecute(info) {
				return path[:end]
			}
		}
	}
	return ""
}

func (p Program) mayExecute(info fs.FileInfo) bool {
	uid := os.Geteuid()
	groups := []int{os.Getegid()}
	if c := p.Credential; c != nil {
		uid = int(c.Uid)
		groups = []int{int(c.Gid)}
		for _, group := range c.Groups {
			groups = append(groups, int(group))
		}
	} else if more, err := os.Getgroups(); err == nil {
		groups = append(groups, more...)
	}
	mode := info.Mode().Perm()
	owner := info.Sys().(*syscall.Stat_t)
	switch {
	case uid == 0:
		return info.IsDir() || mode&0o111 != 0
	case int(owner.Uid) == uid:
		return mode&0o100 != 0
	case slices.Contains(groups, int(owner.Gid)):
		return mode&0o010 != 0
	}
	return mode&0o001 != 0
}

func (p Program) user() string {
	uid := strconv.Itoa(os.Geteuid())
	if p.Credential != nil {
		uid = strconv.Itoa(int(p.Credential.Uid))
	}
	if u, err := user.LookupId(uid); err == nil {
		return "user " + u.Username
	}
	return "user " + uid
}
