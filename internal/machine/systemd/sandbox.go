package systemd

import (
	"os"
	"regexp"
	"strings"
)

// SandboxHint returns the text to append to an error message about a file, if a restriction of this process's
// unit is the likely cause. Otherwise it returns "". Outside the unit, such a file looks fine.
func SandboxHint(message string) string {
	if !Manages() {
		return ""
	}
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	return sandboxHint(message, string(mounts))
}

// sandboxHint recognizes the restrictions by their mounts, which are in the format of proc_pid_mountinfo(5).
func sandboxHint(message, mounts string) string {
	missing := strings.Contains(message, "no such file") || strings.Contains(message, "not exist")
	denied := strings.Contains(message, "permission denied")
	for line := range strings.Lines(mounts) {
		fields := strings.Fields(line)
		if len(fields) < 6 {
			continue
		}
		source := fields[3]
		dir := fields[4]
		options := fields[5]
		switch {
		case strings.HasSuffix(source, "/inaccessible/dir") && (denied || missing) && namesFileIn(message, dir):
			return "; the systemd unit hides " + dir + " (ProtectHome or InaccessiblePaths): move the file to /etc/roost"
		case strings.Contains(source, "/systemd-private-") && missing && namesFileIn(message, dir):
			return "; the systemd unit has its own " + dir + " (PrivateTmp): move the file to /etc/roost"
		case dir == "/" && strings.HasPrefix(options, "ro") && strings.Contains(message, "read-only file system"):
			return "; the systemd unit may write only to its own directories, such as /var/log/roost (ProtectSystem): use one, or add ReadWritePaths"
		}
	}
	return ""
}

func namesFileIn(message, dir string) bool {
	return regexp.MustCompile(`(^|[\s"':])` + regexp.QuoteMeta(strings.ToValidUTF8(dir, "")) + "/").MatchString(message)
}
