//go:build amd64 || arm64

package launch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// find returns the file of the command. Of several in PATH it is the first that the program's user may run.
func (p Program) find() (string, error) {
	if p.Dir != "" {
		if info, err := os.Stat(p.Dir); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
			return "", fmt.Errorf("%w: %s", ErrNoDirectory, p.Dir)
		}
	}
	if len(p.Command) == 0 || p.Command[0] == "" {
		return "", fmt.Errorf("%w: it is empty", ErrNotFound)
	}
	name, path := p.Command[0], ""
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
		file, err := filepath.Abs(file) // as the program starts in another directory
		if err != nil {
			return "", err
		}
		if info, err := os.Stat(file); err != nil && !errors.Is(err, fs.ErrPermission) || err == nil && info.IsDir() {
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
		return found, nil // the kernel has the last word: there are more rights than those in modes
	case strings.Contains(name, "/"):
		return "", fmt.Errorf("%w: %s", ErrNotFound, files[0])
	}
	return "", fmt.Errorf("%w: %s is in no directory of PATH=%s", ErrNotFound, name, path)
}

// Check returns the error of a Start that is sure to fail: what it needs is not there, or we may not execute it.
func (p Program) Check() error {
	path, err := p.find()
	if err == nil && p.Credential == nil && errors.Is(unix.Access(path, unix.X_OK), unix.EACCES) {
		err = p.explain(path, syscall.EACCES)
	}
	return err
}

// explain says why the kernel did not start a file that is there.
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
		return fmt.Errorf("%w: start %s: %w", ErrNotAllowed, file, err) // such as a file system without exec
	case errors.Is(err, syscall.EPERM) && p.Credential != nil:
		return fmt.Errorf("%w: only root can start a program as %s", ErrNotAllowed, p.user())
	case errors.Is(err, syscall.ENOENT):
		return fmt.Errorf("%w: %s is there, but not the interpreter that it names", ErrNotFound, file)
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%w: %s is neither a program for this machine nor a script that begins with a line like #!/bin/sh", ErrNotAllowed, file)
	}
	return err
}

// barrier returns the first part of a path, or of the one that it links to, that the program's user may not enter, or execute if it is
// the last; "": none, by their modes.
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
				break // we can't see more either
			}
			if !p.mayExecute(info) {
				return path[:end]
			}
		}
	}
	return ""
}

func (p Program) mayExecute(info fs.FileInfo) bool {
	uid, groups := os.Geteuid(), []int{os.Getegid()}
	if c := p.Credential; c != nil {
		uid, groups = int(c.Uid), []int{int(c.Gid)}
		for _, group := range c.Groups {
			groups = append(groups, int(group))
		}
	} else if more, err := os.Getgroups(); err == nil {
		groups = append(groups, more...)
	}
	mode, owner := info.Mode().Perm(), info.Sys().(*syscall.Stat_t)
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
