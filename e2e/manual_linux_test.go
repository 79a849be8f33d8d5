package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// The tests in this file run the commands of a page in one bash shell, as typed and in order.
//
// A code block marked "sh" holds commands, and each must succeed. A block marked "text" holds output of the commands before it: its
// lines must appear in the real output in the same order. Spacing is ignored, and "..." matches any text.

// manualPatience limits the time for one block of commands. The longest, the demo, runs for 20 s.
const manualPatience = 4 * patience

// runPage runs the commands of a page, checks their output, and checks that they stop every process that they start. It returns
// the blocks with their times.
func runPage(t *testing.T, page string, env ...string) []commandBlock {
	blocks := commandBlocks(t, page)
	sh := startPageShell(t, env)
	for i := range blocks {
		b := &blocks[i]
		b.began = time.Now()
		check := func() string {
			out, ok := sh.run(b.commands)
			if !ok {
				return fmt.Sprintf("a command failed:\n%s\noutput:\n%s", b.commands, out)
			}
			if line := firstMissingLine(out, b.output); line != "" {
				return fmt.Sprintf("missing line %q after:\n%s\noutput:\n%s", line, b.commands, out)
			}
			return ""
		}
		if readOnlyCommands.MatchString(b.commands) {
			// The test is faster than a reader, so a health check or a join may still be in progress.
			waittest.Slow(t, manualPatience, check)
		} else if problem := check(); problem != "" {
			t.Fatal(problem)
		}
		b.passed = time.Now()
	}
	waittest.Slow(t, manualPatience, func() string {
		// The shell is process 1 of its namespace.
		if out, _ := sh.run("echo /proc/[0-9]*"); !strings.HasSuffix("\n"+out, "\n/proc/1") {
			return "the page leaves processes running: " + out
		}
		return ""
	})
	return blocks
}

// readOnlyCommands matches a block that changes nothing, and so can be repeated. The tutorial's "ask" is not among them, because
// its output must be right when the page is pasted.
var readOnlyCommands = regexp.MustCompile(`^((curl .*|roost (nodes|(status|members|explain|keys where).*))\n)+$`)

// commandBlock is a block of commands, and the output that the page shows for it.
type commandBlock struct {
	commands, output string
	began, passed    time.Time // set by runPage
}

func commandBlocks(t *testing.T, page string) []commandBlock {
	t.Helper()
	var blocks []commandBlock
	for _, m := range regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$").FindAllStringSubmatch(page, -1) {
		switch kind, text := m[1], m[2]; {
		case kind == "sh":
			blocks = append(blocks, commandBlock{commands: text})
		case kind == "text" && len(blocks) > 0:
			blocks[len(blocks)-1].output += text
		default:
			t.Fatalf("this code block is neither commands (sh) nor their output (text):\n%s", m[0])
		}
	}
	if len(blocks) == 0 {
		t.Fatal("the page has no commands")
	}
	return blocks
}

// firstMissingLine returns the first line of want that got lacks, or "" if got has them all, in order.
func firstMissingLine(got, want string) string {
	squeeze := func(line string) string { return strings.Join(strings.Fields(line), " ") }
	rest := strings.Split(got, "\n")
	for line := range strings.Lines(want) {
		line = squeeze(line)
		if line == "" {
			continue
		}
		pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, ".*") + "$")
		for len(rest) > 0 && !pattern.MatchString(squeeze(rest[0])) {
			rest = rest[1:]
		}
		if len(rest) == 0 {
			return line
		}
		rest = rest[1:]
	}
	return ""
}

// pageShell is a bash with its own network and process namespaces. The pages can therefore use fixed ports, and the kernel ends all
// their processes when the shell ends.
type pageShell struct {
	t      *testing.T
	bash   *child
	stdin  io.Writer
	script string // the file that holds the current block
	seen   int    // the number of output lines that run has consumed
}

const (
	blockFailed = "@@ command failed"
	blockDone   = "@@ block done"
)

func startPageShell(t *testing.T, env []string) *pageShell {
	t.Helper()
	program(t, "curl")
	program(t, "python3")
	if os.Geteuid() != 0 {
		missing(t, "network namespaces need root")
	}
	unshare := program(t, "unshare")
	isolate := []string{"--net", "--pid", "--mount-proc", "--kill-child"}
	if out, err := exec.Command(unshare, append(isolate, "true")...).CombinedOutput(); err != nil {
		missing(t, fmt.Sprintf("cannot create namespaces: %v %s", err, out))
	}

	dir := t.TempDir()
	cmd := exec.Command(unshare, append(isolate, program(t, "bash"))...)
	cmd.Dir = dir
	// The last two variables keep the pages away from /var/lib/roost, which is the default state directory of root.
	state := filepath.Join(dir, "state")
	cmd.Env = append(env, "HOME="+dir, "TMPDIR="+dir, "STATE_DIRECTORY="+state, "ROOST_SOCKET="+filepath.Join(state, "roost.sock"))
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	sh := &pageShell{t: t, bash: start(t, cmd), stdin: stdin, script: filepath.Join(dir, "block.sh")}
	fmt.Fprintf(stdin, "exec 2>&1; trap 'echo %s' ERR\n", blockFailed)
	if out, ok := sh.run(program(t, "ip") + " link set lo up"); !ok {
		t.Fatalf("cannot bring loopback up: %s", out)
	}
	return sh
}

// run runs commands, and returns their output and whether all of them succeeded.
func (sh *pageShell) run(commands string) (out string, ok bool) {
	sh.t.Helper()
	if err := os.WriteFile(sh.script, []byte(commands), 0o600); err != nil {
		sh.t.Fatal(err)
	}
	fmt.Fprintf(sh.stdin, "source '%s' </dev/null; echo %s\n", sh.script, blockDone)
	timeout := time.After(manualPatience)
	for {
		lines, ended, more := sh.bash.stdout.from(sh.seen)
		for i, line := range lines {
			if strings.HasSuffix(line, blockDone) {
				sh.seen += i + 1
				out = strings.TrimSpace(strings.TrimSuffix(strings.Join(lines[:i+1], "\n"), blockDone))
				return out, !strings.Contains(out, blockFailed)
			}
		}
		if ended {
			sh.t.Fatalf("the shell exited during:\n%s", commands)
		}
		select {
		case <-more:
		case <-timeout:
			sh.t.Fatalf("not finished after %v:\n%s", manualPatience, commands)
		}
	}
}
