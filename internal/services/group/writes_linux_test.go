package group

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMeterCountsSavedDataButNoLog(t *testing.T) {
	dir := t.TempDir()
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil || fs.Type == unix.TMPFS_MAGIC {
		t.Skip("the temporary directory is on no disk")
	}
	if _, err := os.Stat("/proc/self/io"); err != nil {
		t.Skip("the kernel does not count the writes of processes")
	}
	sh := exec.CommandContext(t.Context(), "sh", "-c", `exec 2>errors 3>>log 4>data; text=$(printf %01000d 0); echo ready
many() { i=0; while [ $i -lt 1000 ]; do echo $text; i=$((i+1)); done; }
while read -r line; do eval "$line"; echo done; done`)
	sh.Dir = dir
	in, _ := sh.StdinPipe()
	out, _ := sh.StdoutPipe()
	if err := sh.Start(); err != nil {
		t.Fatal(err)
	}
	defer sh.Wait()
	defer in.Close()
	replies := bufio.NewReader(out)
	replies.ReadString('\n')
	pids := []int{sh.Process.Pid}
	m := NewMeter(pids)
	for _, c := range []struct {
		script string
		counts bool
	}{
		{"many >&3", false},
		{"many >&2", false},
		{"for name in a b c d e f g h; do echo line >>$name; done", false},
		{"many >&4", true},
		{"many >>dump", true},
		{"many | cat >/dev/null", true}, // as for a unix socket, or a connection that has closed since
	} {
		fmt.Fprintln(in, c.script)
		replies.ReadString('\n')
		if written, _ := m.Read(pids, 0); (c.counts && written < 900_000) || (!c.counts && written > 1000) {
			t.Errorf("%s: Read = %d bytes, want about a million: %t", c.script, written, c.counts)
		}
	}
}

func TestCgroupWritesAreSummedOverDevices(t *testing.T) {
	const stat = "8:16 rbytes=1459200 wbytes=300 rios=192 wios=353 dbytes=0 dios=0\n8:0 rbytes=90430464 wbytes=21 rios=8950 wios=1252 dbytes=50331648 dios=3021\n"
	if got := sumCgroupWrites(stat); got != 321 {
		t.Errorf("sumCgroupWrites = %d, want 321", got)
	}
}
