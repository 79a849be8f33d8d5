package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"roost/internal/testkit/waittest"
)

// startCopy starts an example script as roost tenants move does.
func startCopy(t *testing.T, variables []string, script string, args ...string) *child {
	cmd := exec.Command(tenantsExample(t, script), args...)
	cmd.Env = append(os.Environ(), variables...)
	return start(t, cmd)
}

func TestPostgresCopyUnlocksAfterAFailureAndKeepsEarlierCopies(t *testing.T) {
	t.Parallel()
	const name = `-a'b"; x=\ $(c)`
	shards := startPostgresShards(t, 2)
	shards.signUp(name, 0)
	copyTo := func(to int) *child {
		return startCopy(t, append(postgresVariables(), "ROOST_TENANT="+name+tenantDomain,
			"ROOST_FROM_ADDRESS="+shards.address(1-to), "ROOST_TO_ADDRESS="+shards.address(to)), "copy-postgresql.sh")
	}
	wantOpen := func(when string, shard int, want bool) {
		t.Helper()
		conn, err := connectTenant(t.Context(), shards.address(shard), name)
		if err == nil {
			_, err = conn.Exec(t.Context(), "INSERT INTO t SELECT count(*) FROM t")
			conn.Close(t.Context())
		}
		if (err == nil) != want {
			t.Fatalf("%s, a write on shard %d has the error %v; want success: %v", when, shard, err, want)
		}
	}
	wantExit := func(script *child, want int) {
		t.Helper()
		if code := script.wait(t, patience); code != want {
			t.Fatalf("the script exits with %d, want %d", code, want)
		}
	}

	shards[0].Exec("", "CREATE ROLE reader", "GRANT CONNECT ON DATABASE "+pgx.Identifier{name}.Sanitize()+" TO reader")
	wantExit(copyTo(1), 1)
	wantOpen("after a copy that lacks a role", 0, true)
	shards[1].Exec("", "CREATE ROLE reader")

	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		shards[1].Pause()
		script := copyTo(1)
		waittest.For(t, "the lock", func() bool { return shards.count(t, 0, "pg_database WHERE datconnlimit = 0") == 1 })
		syscall.Kill(-script.cmd.Process.Pid, signal)
		script.wait(t, patience)
		shards[1].Resume()
		wantOpen(fmt.Sprintf("after the signal %q", signal), 0, signal == syscall.SIGTERM)
	}

	for _, to := range []int{1, 0} {
		wantExit(copyTo(to), 0)
		wantOpen("after a copy", to, true)
		wantOpen("after a copy", 1-to, false)
		if aside := shards.count(t, to, "pg_database WHERE datname LIKE 'aside.%'"); aside != 1 {
			t.Errorf("shard %d has %d databases set aside, want its one earlier copy", to, aside)
		}
	}
	if values := shards.values(t, 0, name); len(values) != 4 {
		t.Errorf("the tenant has the rows %v, want 4", values)
	}
}

// registryFolders is a folder with the storage of the registries a and b.
type registryFolders string

func (f registryFolders) path(shard string, names ...string) string {
	return filepath.Join(string(f), shard, "docker/registry/v2", filepath.Join(names...))
}

// layerFiles returns the two files in which a registry stores a layer, and the contents of the first.
func (f registryFolders) layerFiles(shard, tenant, layer string) (link, blob, digest string) {
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte(layer)))
	return f.path(shard, "repositories", tenant, "web/_layers/sha256", sum, "link"), f.path(shard, "blobs/sha256", sum[:2], sum, "data"), "sha256:" + sum
}

// push stores a layer, and reports whether that has succeeded.
func (f registryFolders) push(shard, tenant, layer string) bool {
	write := func(file, text string) bool {
		return os.MkdirAll(filepath.Dir(file), 0o700) == nil && os.WriteFile(file, []byte(text), 0o600) == nil
	}
	link, blob, digest := f.layerFiles(shard, tenant, layer)
	return write(blob, layer) && write(link, digest)
}

func (f registryFolders) has(shard, tenant, layer string) bool {
	link, blob, digest := f.layerFiles(shard, tenant, layer)
	linked, _ := os.ReadFile(link)
	stored, _ := os.ReadFile(blob)
	return string(linked) == digest && string(stored) == layer
}

func (f registryFolders) copy(t *testing.T, tenant, from, to string, variables ...string) (code int) {
	variables = append(variables, "ROOST_TENANT="+tenant, "ROOST_FROM="+from, "ROOST_TO="+to)
	return startCopy(t, variables, "copy-registry.sh", string(f)).wait(t, patience)
}

// signalAtStep returns variables with which a script's process group gets a signal after that many commands that change files.
func signalAtStep(t *testing.T, signal string, step int) []string {
	dir := files(t.TempDir())
	for _, name := range []string{"mv", "rm", "rsync"} {
		text := fmt.Sprintf("#!/bin/sh\n%q \"$@\"\ncode=$?\necho >>\"$STEPS\"\n[ $(wc -l <\"$STEPS\") != %d ] || kill -s %s 0\nexit $code\n", program(t, name), step, signal)
		if err := os.Chmod(dir.write(t, name, []byte(text)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return []string{"PATH=" + string(dir) + ":" + os.Getenv("PATH"), "STEPS=" + filepath.Join(string(dir), "steps")}
}

func TestRegistryCopyCanBeInterruptedAtEachStep(t *testing.T) {
	const tenant = `-a *'b:$(c)`
	for _, signal := range []string{"TERM", "KILL"} {
		f := registryFolders(t.TempDir())
		f.push("a", tenant, "first")
		f.push("a", "neighbour", "of the neighbour")
		f.push("b", "other", "of another tenant")
		layers := []string{"first"}
		from, to := "a", "b"
		for step := 1; f.copy(t, tenant, from, to, signalAtStep(t, signal, step)...) != 0; step++ {
			layer := fmt.Sprint("after step ", step)
			if f.push(from, tenant, layer) {
				layers = append(layers, layer)
			} else if signal == "TERM" {
				t.Fatalf("after SIGTERM at step %d, the old copy is locked", step)
			}
			if code := f.copy(t, tenant, from, to); code != 0 {
				t.Fatalf("after SIG%s at step %d, the script exits with %d, want 0", signal, step, code)
			}
			for _, layer := range layers {
				if !f.has(to, tenant, layer) {
					t.Fatalf("after SIG%s at step %d, the layer %q is lost", signal, step, layer)
				}
			}
			if f.push(from, tenant, "late") {
				t.Fatalf("after SIG%s at step %d and a further run, the old copy takes pushes", signal, step)
			}
			from, to = to, from
		}
		if _, blob, _ := f.layerFiles("b", "neighbour", "of the neighbour"); isThere(blob) {
			t.Error("the blob of another tenant was copied")
		}
	}
}

func isThere(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func TestRegistryCopyTakesAnEmptyTenantButNoPathOrMissingRegistry(t *testing.T) {
	t.Parallel()
	program(t, "rsync")
	f := registryFolders(t.TempDir())
	for _, shard := range []string{"a", "b"} {
		os.MkdirAll(f.path(shard), 0o700)
	}
	os.Mkdir(filepath.Join(string(f), "unmounted"), 0o700)
	if code := f.copy(t, "acme", "a", "b"); code != 0 || f.push("a", "acme", "x") || !f.push("b", "acme", "x") {
		t.Errorf("the copy of an empty tenant exits with %d; want 0, and that only the new registry takes pushes", code)
	}
	for _, move := range [][3]string{{"..", "b", "a"}, {"acme/web", "b", "a"}, {"acme", "b", "c"}, {"acme", "c", "b"}, {"acme", "unmounted", "b"}, {"acme", "b", "unmounted"}} {
		if code := f.copy(t, move[0], move[1], move[2]); code == 0 || !f.has("b", "acme", "x") {
			t.Errorf("the copy %q exits with %d; want a failure that changes nothing", move, code)
		}
	}
}

func TestAddLineGivesAllBalancersTheSameLines(t *testing.T) {
	t.Parallel()
	program(t, "rsync")
	dir := t.TempDir()
	master := files(dir).write(t, "master.csv", []byte("acme,a"))
	down := filepath.Join(dir, "down", "tenants.csv")
	up := filepath.Join(dir, "tenants.csv")
	add := func(master, line string) *child {
		cmd := exec.Command(tenantsExample(t, "add-line.sh"), master, down, up)
		cmd.Stdin = strings.NewReader(line)
		return start(t, cmd)
	}
	const want = "acme,a\n-n \\c%s,b\n"
	for _, call := range []string{master, master, master + ".mistyped"} {
		if code := add(call, "-n \\c%s,b\n").wait(t, patience); code == 0 || readText(t, up) != want {
			t.Errorf("with a balancer down, the script exits with %d, and the other has %q; want a failure and %q", code, readText(t, up), want)
		}
	}
	os.Mkdir(filepath.Dir(down), 0o700)
	var calls []*child
	for i := range 5 {
		calls = append(calls, add(master, fmt.Sprintf("new%d,a\n", i)))
	}
	for _, call := range calls {
		if code := call.wait(t, patience); code != 0 {
			t.Errorf("the script exits with %d, want 0", code)
		}
	}
	if text := readText(t, master); strings.Count(text, "\n") != 7 || readText(t, up) != text || readText(t, down) != text {
		t.Errorf("the files have %q, %q and %q; want the same 7 lines", text, readText(t, up), readText(t, down))
	}
}
