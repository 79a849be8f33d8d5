package launch

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/moby/profiles/seccomp"
)

// Profile returns a seccomp profile for Docker or Podman that makes the runtime send a Container to
// the unix socket at path. It keeps the restrictions of their default profile.
func Profile(podman bool, path string, p Program) ([]byte, error) {
	var base []byte
	var err error
	if podman {
		for _, file := range []string{"/etc/containers/seccomp.json", "/usr/share/containers/seccomp.json"} { // in Podman's search order
			if base, err = os.ReadFile(file); err == nil {
				break
			}
		}
	}
	if base == nil {
		if base, err = json.Marshal(seccomp.DefaultProfile()); err != nil {
			return nil, err
		}
	}
	var profile map[string]any // a map preserves unknown fields
	if err := json.Unmarshal(base, &profile); err != nil {
		return nil, fmt.Errorf("the default seccomp profile: %w", err)
	}
	var calls []any
	for _, name := range p.filtered() {
		calls = append(calls, name)
	}
	kept := []any{map[string]any{"names": slices.Clone(calls), "action": "SCMP_ACT_NOTIFY"}}
	for _, raise := range []struct { // for Program.Raised; all other signals pass without a notification
		name            string
		argument, value int
	}{{"kill", 0, 1}, {"tkill", 1, int(syscall.SIGTERM)}, {"tgkill", 2, int(syscall.SIGTERM)}} {
		rule := func(op, action string) any {
			return map[string]any{"names": []any{raise.name}, "action": action, "args": []any{map[string]any{"index": raise.argument, "value": raise.value, "op": op}}}
		}
		calls = append(calls, raise.name)
		kept = append(kept, rule("SCMP_CMP_EQ", "SCMP_ACT_NOTIFY"), rule("SCMP_CMP_NE", "SCMP_ACT_ALLOW"))
	}
	rules, _ := profile["syscalls"].([]any)
	for _, rule := range rules {
		rule, _ := rule.(map[string]any)
		if all, ok := rule["names"].([]any); ok { // a system call cannot appear in two rules
			all = slices.DeleteFunc(all, func(name any) bool { return slices.Contains(calls, name) })
			if len(all) == 0 {
				continue
			}
			rule["names"] = all
		}
		kept = append(kept, rule)
	}
	profile["syscalls"] = kept
	profile["listenerPath"] = path
	return json.Marshal(profile)
}
