package launch

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/moby/profiles/seccomp"
)

// Profile returns a seccomp profile for Docker or Podman, whose runtime then sends a Container to the unix socket at path. It forbids what
// their default profile forbids. Names is for Program.HidePort.
func Profile(podman bool, path string, names bool) ([]byte, error) {
	var base []byte
	var err error
	if podman {
		for _, file := range []string{"/etc/containers/seccomp.json", "/usr/share/containers/seccomp.json"} { // in Podman's order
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
	var profile map[string]any // so that nothing is lost that is newer than we are
	if err := json.Unmarshal(base, &profile); err != nil {
		return nil, fmt.Errorf("the default seccomp profile: %w", err)
	}
	calls := []any{"bind", "listen"}
	if names {
		calls = append(calls, "getsockname")
	}
	rules, _ := profile["syscalls"].([]any)
	kept := []any{map[string]any{"names": calls, "action": "SCMP_ACT_NOTIFY"}}
	for _, rule := range rules {
		rule, _ := rule.(map[string]any)
		if all, ok := rule["names"].([]any); ok { // one call can't have two rules
			all = slices.DeleteFunc(all, func(name any) bool { return slices.Contains(calls, name) })
			if len(all) == 0 {
				continue
			}
			rule["names"] = all
		}
		kept = append(kept, rule)
	}
	profile["syscalls"], profile["listenerPath"] = kept, path
	return json.Marshal(profile)
}
