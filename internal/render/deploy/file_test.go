package deploy

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyAFileWithoutSecretsIsReadableByOthers(t *testing.T) {
	for _, c := range []struct {
		before     fs.FileMode // 0 if there is no file
		hasSecrets bool
		want       fs.FileMode
	}{{0, false, 0o644}, {0, true, 0o600}, {0o664, false, 0o664}, {0o644, true, 0o640}} {
		path := filepath.Join(t.TempDir(), "roost.conf")
		text := []byte("text")
		for _, name := range []string{path, hidden(path) + ".good"} { // as an earlier process has left them
			if c.before != 0 && (os.WriteFile(name, text, 0o600) != nil || os.Chmod(name, c.before) != nil) {
				t.Fatal("cannot create", name)
			}
		}
		f, err := openFile(path, "")
		if err != nil {
			t.Fatal(err)
		}
		if f.setHasSecrets(c.hasSecrets) != nil || f.try(text) != nil || f.commit(text, "") != nil {
			t.Fatal("cannot write the file")
		}
		f.close()
		for name, want := range map[string]fs.FileMode{path: c.want, f.good: 0o600} {
			if info, err := os.Stat(name); err != nil || info.Mode().Perm() != want {
				t.Errorf("%+v: %s is %v, error %v; want the mode %#o", c, filepath.Base(name), info.Mode(), err, want)
			}
		}
	}
}
