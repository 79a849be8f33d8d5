package guards

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/e2e/releasetest"
	"roost/internal/cli/buildversion"
)

func TestManualNamesTheCurrentRelease(t *testing.T) {
	if slices.Contains(releasetest.All(), buildversion.Number) {
		t.Errorf("%s is an earlier release; raise buildversion.Number", buildversion.Number)
	}
	inFileName := regexp.MustCompile(`roost(?:[_-]|:v)(\d+\.\d+\.\d+)`)
	for _, page := range []string{"docs/install.md", "docs/upgrading.md", "docs/uses/kubernetes.md", "CHANGELOG.md"} {
		bytes, err := os.ReadFile(page)
		text := string(bytes)
		if err != nil || !strings.Contains(text, buildversion.Number) {
			t.Errorf("%s does not name release %s (error %v)", page, buildversion.Number, err)
		}
		for _, match := range inFileName.FindAllStringSubmatch(text, -1) {
			if match[1] != buildversion.Number {
				t.Errorf("%s has %s, want release %s", page, match[0], buildversion.Number)
			}
		}
	}
}
