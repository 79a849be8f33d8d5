package systemd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

func TestStoppedAcceptsOnlyExecStopPost(t *testing.T) {
	const unit = "/system.slice/roost.service"
	post := map[string]string{"SERVICE_RESULT": "signal"}
	for _, c := range []struct {
		cgroups string
		env     map[string]string
		want    string
	}{
		{"0::" + unit + "\n", post, unit},
		{"0::" + unit + "/.control\n", post, unit},
		{"2:cpu:/\n1:name=systemd:" + unit + "\n0::/\n", post, unit},
		{"0::" + unit + "\n", nil, ""},
		{"0::" + unit + "\n", map[string]string{"SERVICE_RESULT": "success", "MAINPID": "7"}, ""},
		{"0::/user.slice/session-1.scope\n", post, ""},
		{"0::/\n", post, ""},
		{"", post, ""},
	} {
		var got string
		u, err := stopped(fstest.MapFS{"9/cgroup": {Data: []byte(c.cgroups)}}, 9, func(name string) string { return c.env[name] })
		if err == nil {
			got = u.cgroup
		}
		if got != c.want {
			t.Errorf("stopped in %q with %v = %q, %v; want %q", c.cgroups, c.env, got, err, c.want)
		}
	}
}

func TestEndLeftoversSignalsOnlyItsUnit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const self, obedient, stubborn, neighbour, privileged, zombie = 1, 2, 3, 4, 5, 6
		proc := fstest.MapFS{"6/status": {Data: []byte("Name:\tx\nState:\tZ (zombie)\nThreads:\t1\n")}}
		for pid, cgroup := range map[int]string{self: "/a.service/.control", obedient: "/a.service", stubborn: "/a.service/program",
			neighbour: "/a.service2", privileged: "/a.service", zombie: "/a.service"} {
			proc[fmt.Sprint(pid, "/cgroup")] = &fstest.MapFile{Data: []byte("0::" + cgroup + "\n")}
			proc[fmt.Sprint(pid, "/cmdline")] = &fstest.MapFile{Data: []byte("program\x00")}
		}
		began := time.Now()
		var got []string
		u := &StoppedUnit{proc: proc, self: self, cgroup: "/a.service", signal: func(pid int, sig syscall.Signal) error {
			if pid == privileged {
				return syscall.EPERM
			}
			if sig == syscall.SIGTERM || sig == syscall.SIGKILL {
				got = append(got, fmt.Sprintf("%d %v after %v", pid, sig, time.Since(began)))
			}
			if sig == syscall.SIGKILL || (sig == syscall.SIGTERM && pid == obedient) {
				maps.DeleteFunc(proc, func(name string, _ *fstest.MapFile) bool { return strings.HasPrefix(name, fmt.Sprint(pid, "/")) })
			}
			return nil
		}}
		err := u.EndLeftovers(time.Minute)
		if want := []string{"2 terminated after 0s", "3 terminated after 0s", "3 killed after 1m0s"}; !slices.Equal(got, want) {
			t.Errorf("signals = %q, want %q", got, want)
		}
		if err == nil || !strings.HasSuffix(err.Error(), "SIGTERM: 3 (program)") {
			t.Errorf("EndLeftovers = %v, want an error that names process 3", err)
		}
	})
}
