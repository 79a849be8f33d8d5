package deploy

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/render"
)

// Inspect gathers the facts about this machine that are needed to render the file r. automatic
// may be nil if no listener has automatic certificates.
func Inspect(cfg *core.Config, r *core.Render, automatic Automatic) render.Machine {
	m := inspectCertificates(cfg, r, automatic)
	fd, err := syscall.Socket(syscall.AF_INET6, syscall.SOCK_STREAM, 0)
	m.NoIPv6 = errors.Is(err, syscall.EAFNOSUPPORT)
	if err == nil {
		syscall.Close(fd)
	}
	if r.Name == core.Nginx {
		m.Nginx = nginxVersion(r)
	}
	return m
}

// nginxVersion returns the version of the nginx that tests the file, or 0 if the test does not run
// a local nginx.
func nginxVersion(r *core.Render) int {
	program := "nginx"
	if test := withoutSudo(r.Test); len(test) > 0 {
		if program = test[0]; filepath.Base(program) != "nginx" {
			return 0
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, find(program), "-v")
	cmd.Dir = r.Dir
	output, _ := cmd.CombinedOutput() // nginx version: nginx/1.22.1
	_, number, _ := strings.Cut(string(output), "/")
	var major, minor, patch int
	if _, err := fmt.Sscanf(number, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return 0
	}
	return major*1_000_000 + minor*1000 + patch
}
