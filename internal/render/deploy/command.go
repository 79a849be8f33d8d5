package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"roost/internal/core"
)

// maxOutput is the number of bytes kept from the end of a command's output. The end matters most,
// because the error follows any warnings.
const maxOutput = 4 << 10

var errPermission = errors.New("permission denied")

// permissionDenied matches the permission errors of sudo, systemctl and kill.
var permissionDenied = regexp.MustCompile(`(?i)(password|terminal|authentication)( is)? required|not allowed to|not in the sudoers|may not run sudo|` +
	`no new privileges|afraid I can't do that|reload.*access denied|kill.*operation not permitted`)

// program is the external program, such as nginx, with its default commands filled in.
type program struct{ core.Render }

func newProgram(r core.Render, root bool) *program {
	fill := func(command *[]string, name string, args ...string) {
		if *command != nil {
			return
		}
		*command = append([]string{find(name)}, args...)
		if !root && filepath.IsAbs(find("sudo")) {
			*command = append([]string{"sudo", "-n"}, *command...)
		}
	}
	switch r.Name {
	case core.Nginx:
		fill(&r.Test, "nginx", "-t")
		fill(&r.Reload, "nginx", "-s", "reload")
	case core.HAProxy:
		args := []string{"-c"}
		if main := filepath.Join(filepath.Dir(r.File), "haproxy.cfg"); main != r.File && exists(main) {
			args = append(args, "-f", main)
		}
		fill(&r.Test, "haproxy", append(args, "-f", r.File)...)
		fill(&r.Reload, "systemctl", "reload", "haproxy")
	}
	return &program{r}
}

// find returns the path of a program, or name if it is not found. It also searches the sbin
// directories, which are usually only in root's PATH.
func find(name string) string {
	if strings.Contains(name, "/") {
		return name
	}
	for _, dir := range []string{"", "/usr/local/sbin/", "/usr/sbin/"} {
		if path, err := exec.LookPath(dir + name); err == nil {
			return path
		}
	}
	return name
}

// test runs the program's configuration test. If sudo is denied, it retries as Roost's own user.
func (p *program) test(ctx context.Context) error {
	if p.Test == nil {
		return nil
	}
	err := p.run(ctx, p.Test)
	if plain := withoutSudo(p.Test); errors.Is(err, errPermission) && len(plain) < len(p.Test) {
		again := p.run(ctx, plain)
		if again == nil {
			return nil
		}
		err = errors.Join(again, err)
	}
	if err != nil && p.Name == core.Nginx && strings.Contains(err.Error(), "syntax is ok") && strings.Contains(err.Error(), "(13: ") {
		// nginx parsed all its files, and only lacks permission (EACCES) for its PID file, logs or
		// ports.
		return nil
	}
	return err
}

// run runs a command and waits for it. An error includes the command's output.
func (p *program) run(ctx context.Context, command []string) error {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	var output tail
	cmd := exec.CommandContext(ctx, find(command[0]), command[1:]...)
	cmd.Dir = p.Dir
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.Env = append(slices.DeleteFunc(cmd.Environ(), isOurVariable), "LC_ALL=C", "ROOST_FILE="+p.File)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // no terminal, so no password prompt
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a daemon started by the command may keep the output open
	err := cmd.Run()
	switch {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("timed out after %v", p.Timeout)
	case permissionDenied.Match(output):
		return fmt.Errorf("%s: %w%s\n%s", strings.Join(command, " "), errPermission, output.lines(), p.sudoAdvice(command))
	}
	return fmt.Errorf("%s: %w%s", strings.Join(command, " "), err, output.lines())
}

// isOurVariable reports whether an environment variable is meant only for this process: Roost's
// keys, and systemd's variables.
func isOurVariable(v string) bool {
	return strings.HasPrefix(v, "ROOST_") || strings.HasPrefix(v, "LISTEN_") || strings.HasPrefix(v, "NOTIFY_SOCKET=")
}

// sudoAdvice returns instructions for allowing the refused command, and any others that use sudo,
// in sudoers.
func (p *program) sudoAdvice(refused []string) string {
	var allowed []string
	for _, command := range [][]string{p.Test, p.Reload, p.Check} {
		words := slices.Clone(withoutSudo(command))
		if len(words) == len(command) && !slices.Equal(command, refused) {
			continue
		}
		words[0] = find(words[0])
		if !filepath.IsAbs(words[0]) {
			words[0] = filepath.Join(p.Dir, words[0])
		}
		for i := range words {
			words[i] = specialInSudoers.ReplaceAllString(words[i], `\$0`)
		}
		allowed = append(allowed, strings.Join(words, " "))
	}
	advice := "add this line with 'visudo -f /etc/sudoers.d/roost'"
	if filepath.Base(refused[0]) != "sudo" {
		advice = "write sudo -n before the command, and " + advice
	}
	return fmt.Sprintf("%s:\n%s ALL=(root) NOPASSWD: %s", advice, userName(), strings.Join(allowed, ", "))
}

var specialInSudoers = regexp.MustCompile(`[\\,:=# *?\[\]]`)

func withoutSudo(command []string) []string {
	if len(command) < 2 || filepath.Base(command[0]) != "sudo" {
		return command
	}
	for command = command[1:]; len(command) > 1 && strings.HasPrefix(command[0], "-"); {
		command = command[1:]
	}
	return command
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return fmt.Sprintf("#%d", os.Getuid())
}

// tail is a writer that keeps the last maxOutput bytes.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	*t = (*t)[max(0, len(*t)-maxOutput):]
	return len(p), nil
}

// lines returns the output with a newline before each line.
func (t *tail) lines() string { return strings.TrimRight("\n"+string(*t), " \r\n") }
