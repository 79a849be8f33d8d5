package group

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// ownDir returns the directory of this process's cgroup.
func ownDir(root string, kind Kind) (string, error) { return dirOf(root, "self", kind) }

// dirOf returns the directory of a process's cgroup in the v2 hierarchy or the v1 freezer
// hierarchy. root is the root of the file system.
func dirOf(root, process string, kind Kind) (string, error) {
	text, err := os.ReadFile(filepath.Join(root, "proc", process, "cgroup"))
	if err != nil {
		return "", err
	}
	own := ""
	for line := range strings.Lines(string(text)) { // number:controllers:/path
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) == 3 && ((kind == Unified && f[0] == "0" && f[1] == "") || (kind == Freezer && has(f[1], "freezer"))) {
			own = f[2]
		}
	}
	if text, err = os.ReadFile(filepath.Join(root, "proc/self/mountinfo")); err != nil {
		return "", err
	}
	for line := range strings.Lines(string(text)) { // id parent device root mountpoint options [fields] - type source options
		head, tail, _ := strings.Cut(strings.TrimSpace(line), " - ")
		f := strings.Fields(head)
		t := strings.Fields(tail)
		if own == "" || len(f) < 5 || len(t) < 3 || !((kind == Unified && t[0] == "cgroup2") || (kind == Freezer && t[0] == "cgroup" && has(t[2], "freezer"))) {
			continue
		}
		// A container may have only its own subtree mounted, while its cgroup path still starts at
		// the real root.
		below, err := filepath.Rel(unescape(f[3]), own)
		if strings.HasPrefix(own, "/..") {
			return "", fmt.Errorf("%v: process %s is in a control group outside this namespace", kind, process)
		} else if err != nil || !filepath.IsLocal(below) {
			below = "."
		}
		return filepath.Join(root, unescape(f[4]), below), nil
	}
	return "", fmt.Errorf("%v: not mounted", kind)
}

func has(list, word string) bool { return strings.Contains(","+list+",", ","+word+",") }

// unescape decodes the octal escapes of mountinfo, such as \040 for a space.
func unescape(s string) string {
	for i := 0; i+3 < len(s); i++ {
		if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); s[i] == '\\' && err == nil {
			s = s[:i] + string([]byte{byte(n)}) + s[i+4:]
		}
	}
	return s
}
