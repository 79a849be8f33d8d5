package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"roost"
	"roost/internal/format/pki"
	"roost/internal/render"
)

// Inspect gathers the facts about this machine that are needed to render the file r.
func Inspect(cfg *roost.Config, r *roost.Render) render.Machine {
	m := render.Machine{Certified: certificateNames(cfg)}
	fd, err := syscall.Socket(syscall.AF_INET6, syscall.SOCK_STREAM, 0)
	m.NoIPv6 = errors.Is(err, syscall.EAFNOSUPPORT)
	if err == nil {
		syscall.Close(fd)
	}
	if r.Name == roost.Nginx {
		m.Nginx = nginxVersion(r)
	}
	return m
}

// nginxVersion returns the version of the nginx that tests the file, or 0 if the test does not run
// a local nginx.
func nginxVersion(r *roost.Render) int {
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

// certificateNames returns the DNS names of all certificates, keyed by file. Unreadable files are
// skipped.
func certificateNames(cfg *roost.Config) map[string][]string {
	names := map[string][]string{}
	for i := range cfg.Listeners {
		if cfg.Listeners[i].TLS == nil {
			continue
		}
		for _, c := range cfg.Listeners[i].TLS.Certificates {
			text, err := os.ReadFile(c.Cert)
			if err != nil {
				continue
			}
			names[c.Cert] = pki.LeafNames(text)
		}
	}
	return names
}
