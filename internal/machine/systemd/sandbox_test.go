package systemd

import (
	"strings"
	"testing"
)

func TestSandboxHintNamesOnlyARestrictionThatApplies(t *testing.T) {
	const mounts = `1 0 8:1 / / ro,nosuid - ext4 /dev/vda rw
2 1 0:2 /systemd/inaccessible/dir /home ro - tmpfs tmpfs rw
3 1 8:1 /tmp/systemd-private-1-roost.service-a/tmp /tmp rw - ext4 /dev/vda rw
`
	for message, want := range map[string]string{
		"open /home/ann/cert.pem: permission denied":      "ProtectHome",
		"open /tmp/cert.pem: no such file or directory":   "PrivateTmp",
		"open /var/log/access.log: read-only file system": "ProtectSystem",
		"open /srv/home/cert.pem: permission denied":      "",
		"open /etc/roost/key.pem: permission denied":      "",
		"route /home/* is never used":                     "",
	} {
		if got := sandboxHint(message, mounts); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("sandboxHint(%q) = %q, want %q", message, got, want)
		}
		if got := sandboxHint(message, "1 0 8:1 / / rw - ext4 /dev/vda rw"); got != "" {
			t.Errorf("without restrictions, sandboxHint(%q) = %q", message, got)
		}
	}
}
