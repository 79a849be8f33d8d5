package listen

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// FuzzListenVariables checks the rules of sd_listen_fds(3).
func FuzzListenVariables(f *testing.F) {
	f.Add("7", "2", "web:", "")
	f.Add("7", "1", "a:b:c", "")
	f.Add("8", "3", "", "")
	f.Add("7", "-1", "", "")
	f.Add("7", "2", "", `[{"address":":80","listener":1}]`)
	f.Fuzz(func(t *testing.T, pid, fds, fdNames, handedOver string) {
		env := map[string]string{"LISTEN_PID": pid, "LISTEN_FDS": fds, "LISTEN_FDNAMES": fdNames, Variable: handedOver}
		getenv := func(name string) string { return env[name] }
		infos, names, err := parseEnvironment(getenv, 7)
		if len(names) != len(infos) || (err != nil && infos != nil) {
			t.Fatalf("parseEnvironment = %d sockets, %d names, %v; want one name per socket, and no sockets with an error", len(infos), len(names), err)
		}
		n, countErr := strconv.Atoi(fds)
		switch {
		case handedOver != "":
			env = map[string]string{Variable: handedOver}
			if alone, _, _ := parseEnvironment(getenv, 7); !slices.Equal(alone, infos) || len(infos) > maxHandedOver {
				t.Errorf("parseEnvironment = %v, want %v as without systemd's variables, and at most %d sockets", infos, alone, maxHandedOver)
			}
		case pid != "7":
			if infos != nil || err != nil {
				t.Errorf("parseEnvironment with another LISTEN_PID = %v, %v; want nil, nil", infos, err)
			}
		case countErr != nil || strings.Trim(fds, "0123456789") != "" || n > maxInherited:
			if err == nil {
				t.Errorf("parseEnvironment accepted the invalid LISTEN_FDS=%q", fds)
			}
		case err != nil || len(infos) != n:
			t.Errorf("parseEnvironment with LISTEN_FDS=%q = %d sockets, %v; want %d", fds, len(infos), err, n)
		default:
			given := append(strings.Split(fdNames, ":"), make([]string, n)...)
			for i, info := range infos {
				if !info.Foreign || names[i] != cmp.Or(given[i], "unknown") {
					t.Errorf("socket %d = %+v named %q, want a foreign socket named %q", i, info, names[i], cmp.Or(given[i], "unknown"))
				}
			}
		}
	})
}
