package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestTheManualHasEveryFlagOfServe(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../docs/CONFIGURATION.md")
	if err != nil {
		t.Fatal(err)
	}
	serveCommand().Flags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "config" && !strings.Contains(string(text), "`--"+f.Name+" ") && !strings.Contains(string(text), "`--"+f.Name+"`") {
			t.Errorf("docs/CONFIGURATION.md does not have --%s", f.Name)
		}
	})
}
