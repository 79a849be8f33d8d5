package e2e

import (
	"regexp"
	"strings"
	"testing"
)

var yamlBlock = regexp.MustCompile("(?s)```yaml\n(.*?)```")

const switchingPage = "../docs/uses/switching.md"

// switchingRecipe returns the first block in a language below a heading of the page, with pairs of texts replaced.
func switchingRecipe(t *testing.T, heading, language string, pairs ...string) string {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, switchingPage), "## "+heading)
	_, block, ok := strings.Cut(section, "```"+language+"\n")
	if !ok {
		t.Fatalf("%s has no %s block below %q", switchingPage, language, heading)
	}
	block, _, _ = strings.Cut(block, "```")
	return strings.NewReplacer(pairs...).Replace(block)
}
