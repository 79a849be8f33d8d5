package e2e

import (
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"syscall"
	"testing"
	"time"
)

// patience bounds every wait for an event that takes milliseconds on an idle machine.
const patience = 30 * time.Second

// promptly limits the wait for an effect that Roost must produce within seconds, such as a failover or the reload of a changed file.
// It is shorter than the periodic polls and idle timeouts that would produce the same effect later.
const promptly = 30 * time.Second

// buildTime bounds a build with cold caches, on two cores that other tests share.
const buildTime = 15 * time.Minute

func TestMain(m *testing.M) {
	if name := os.Getenv(nodeEnv); name != "" {
		os.Exit(nodeMain(name))
	}
	flag.StringVar(&binDir, "programs", "", "the `folder` of built programs, shared with other test processes; default: a temporary one")
	flag.Parse()
	if testing.Short() {
		fmt.Println("SKIP: end-to-end tests run without -short")
		os.Exit(0)
	}
	debug.SetGCPercent(300) // load generators allocate much and keep little; the programs under test keep their default
	os.Exit(run(m))
}

func run(m *testing.M) int {
	if binDir != "" {
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "roost-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	defer os.RemoveAll(dir)
	binDir = dir
	return m.Run()
}

// binDir holds the programs that tests build. It is set once, before any test.
var binDir string

// shared returns the path of a file or folder in binDir. The first test that needs it calls create, in whichever process it runs,
// and the others wait.
func shared(t testing.TB, name string, create func(path string)) string {
	t.Helper()
	path := filepath.Join(binDir, name)
	lock, err := os.OpenFile(path+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	if done, _ := io.ReadAll(lock); len(done) == 0 {
		os.RemoveAll(path) // left by a test that failed to create it
		create(path)
		if _, err := lock.WriteString("done"); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

// online returns the arguments of env that run a program with access to the network, for downloads. A test that testrun starts has
// only a loopback interface.
func online(args ...string) []string {
	if network := os.Getenv("ROOST_E2E_NETWORK"); network != "" {
		return append([]string{"nsenter", "--net=" + network, "env"}, args...)
	}
	return args
}

// built builds a Go program in dir with the given arguments for go build, and returns its path.
func built(t testing.TB, name, dir string, args ...string) string {
	t.Helper()
	return shared(t, name, func(path string) {
		mustRun(t, dir, "env", online(append([]string{"go", "build", "-buildvcs=false", "-ldflags=-w", "-o", path}, args...)...)...)
	})
}

// roostBinary returns the path of the program under test.
func roostBinary(t testing.TB) string {
	t.Helper()
	if bin := os.Getenv("ROOST_BIN"); bin != "" {
		return bin
	}
	return built(t, "roost", "..", "./cmd/roost")
}

// tool builds a Go program whose version is pinned in tools/go.mod, and returns its path.
func tool(t testing.TB, name string) string {
	t.Helper()
	return built(t, name, "..", "-modfile=tools/go.mod", map[string]string{
		"grpc-interop": "./e2e/testdata/grpc-interop",
		"server":       "google.golang.org/grpc/interop/server",
		"h2spec":       "github.com/summerwind/h2spec/cmd/h2spec",
		"grpc-go":      "./e2e/testdata/grpc-go",
	}[name])
}

// program finds an external program by the first of its names that is installed.
func program(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
		// The PATH of ordinary users lacks /usr/sbin, where servers are installed.
		if path, err := exec.LookPath(filepath.Join("/usr/sbin", name)); err == nil {
			return path
		}
	}
	missing(t, names[0]+" is not installed")
	return ""
}

// missing ends a test that lacks a prerequisite. It fails the test in CI, which provides all of them, and skips it elsewhere.
func missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("CI") == "true" && runtime.GOOS == "linux" && os.Geteuid() == 0 {
		t.Fatal(what + ", although .ci/run provides it")
	}
	t.Skip("SKIP: " + what)
}

// npmInstall copies a package from testdata to dir, installs its pinned dependencies, and returns dir.
func npmInstall(t testing.TB, name, dir string) string {
	t.Helper()
	if err := os.CopyFS(dir, os.DirFS("testdata/"+name)); err != nil {
		t.Fatal(err)
	}
	install := online(program(t, "npm"), "ci", "--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts")
	if out, errs, code := command(t, 2*time.Minute, dir, "env", install...); code != 0 {
		missing(t, "npm cannot install "+name+": "+out+errs)
	}
	return dir
}
