package cli

import (
	"os"
	"path/filepath"
	"testing"
)

func TestKeygenTakesItsFileAwayFromOtherUsers(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "gossip.key"))
	if err != nil || file.Chmod(0o644) != nil {
		t.Fatal("cannot create the file:", err)
	}
	defer file.Close()
	cmd := keygenCommand()
	cmd.SetOut(file)
	if err := cmd.RunE(cmd, nil); err != nil {
		t.Fatal(err)
	}
	if info, _ := file.Stat(); info.Mode().Perm() != 0o640 || info.Size() == 0 {
		t.Errorf("the file has the mode %v and %d bytes, want 0640 and a key", info.Mode(), info.Size())
	}
}
