package guards

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// The admin server recognizes a program's output only in the forms that core.OutputMark describes.
func TestCapturedOutputOfProgramsIsMarked(t *testing.T) {
	exempt := map[string]string{
		"internal/machine/upgrade/reparent.go":          "passes on its own descriptors",
		"internal/machine/upgrade/upgrade.go":           "puts the output on further lines",
		"internal/render/deploy/command.go":             "puts the output on further lines",
		"internal/render/deploy/machine.go":             "reads only a version number",
		"internal/services/supervisor/start_linux.go":   "reads only Roost's own error",
		"internal/services/supervisor/upgrade_linux.go": "only compares the output",
	}
	captures := regexp.MustCompile(`\.(Combined)?Output\(\)|\.Std(out|err)(Pipe\(| = )|\bStd(out|err): `)
	for _, file := range goFiles(t) {
		isForTests := strings.HasSuffix(file, "_test.go") || strings.HasSuffix(path.Dir(file), "test")
		if isForTests || !strings.HasPrefix(file, "internal/") || strings.HasPrefix(file, "internal/cli/") {
			continue
		}
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text := string(data)
		startsPrograms := strings.Contains(text, `"os/exec"`) || strings.Contains(text, `/launch"`)
		if startsPrograms && captures.MatchString(text) && !strings.Contains(text, "core.OutputMark") && exempt[file] == "" {
			t.Errorf("%s captures a program's output; put core.OutputMark before it in errors, or list the file here with the reason", file)
		}
	}
}
