package serve

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
)

const watchedConfig = "listeners: { web: { address: '127.0.0.1:0' } }\npools: { fn: { nodes: [] } }\n"

func TestHalfWrittenConfigurationWaitsAndItsChangesAreReported(t *testing.T) {
	t.Parallel()
	lb := start(t, watchedConfig, testOptions{watches: true})
	lb.write(watchedConfig + "# edited\n")
	lb.await("the watcher runs", func(s core.Status) bool { return s.Reload.By == ByFile })
	f, err := os.OpenFile(lb.file, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		t.Fatal(err)
	}
	f.WriteString("\nwatch: false\n")
	lb.Reload(t.Context(), ByFile, false)
	if lb.unwatched() {
		t.Error("the file took effect while its writer had it open")
	}
	f.Close()
	lb.await("the closed file takes effect", func(core.Status) bool { return lb.unwatched() })
	if got := lb.reloaded().Automatic; got == nil || !strings.Contains(strings.Join(got.Changes, "\n"), "watch true → false") {
		t.Errorf("automatic reload = %+v, want the change of watch", got)
	}
	if got := lb.reloaded().Automatic; got != nil {
		t.Errorf("automatic reload in the second result = %+v, want none", got)
	}
}

func TestUnwatchedUsersChangeOnlyInAReload(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	put(t, users, nil)
	lb := start(t, watchedConfig+"watch: false\nroutes: [ { pool: fn, auth: { users: "+users+" } } ]\n", testOptions{watches: true})
	put(t, users, []byte("bob:$apr1$a$b\n"))
	lb.reloadUsers(t.Context())
	if got := lb.Status().UsersProblems; len(got) != 0 {
		t.Errorf("problems before the reload = %+v, want none", got)
	}
	lb.reloaded()
	if got := lb.Status().UsersProblems; len(got) != 1 {
		t.Errorf("problems after the reload = %+v, want the invalid line", got)
	}
}
