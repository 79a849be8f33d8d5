package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestIdentifyRequiresAValidVersionAndACleanTree(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "")
	dir := t.TempDir()
	write := func(name string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("module m\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	git := func(args ...string) {
		env := []string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_COMMITTER_DATE=1700000000 +0900"}
		if _, err := (&origin{source: dir}).run(env, "git", append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(version, why string) {
		t.Helper()
		if err := (&origin{source: dir, version: version}).identify(); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("identify with version %q = %v, want an error with %q", version, err, why)
		}
	}
	write("go.mod")
	refused("v1.0.0", "SOURCE_DATE_EPOCH")
	git("init")
	git("add", ".")
	git("commit", "-m", "first")
	refused("", versionFile)
	for _, version := range []string{"1.2.3", "v1.2", "v1.2.3+x", "v1.2.3 -X a=b"} {
		refused(version, "not a version")
	}
	git("tag", "v1.2.3-rc.1")
	git("tag", "v1.2.3")
	o := origin{source: dir}
	if err := o.identify(); err != nil || o.version != "v1.2.3" || o.time.Unix() != 1700000000 || !slices.Equal(o.files, []string{"go.mod"}) {
		t.Errorf("identify = %v with origin %+v, want version v1.2.3, Unix time 1700000000 and only go.mod", err, o)
	}
	folder := filepath.Dir(versionFile)
	if err := os.CopyFS(filepath.Join(dir, folder), os.DirFS(filepath.Join("../..", folder))); err != nil {
		t.Fatal(err)
	}
	git("add", ".")
	git("commit", "-m", "without a tag")
	o = origin{source: dir}
	if err := o.identify(); err != nil || o.version == "v1.2.3" || len(o.suffix) != 9 {
		t.Errorf("identify without a tag = %v with origin %+v, want the version of the source, and a commit", err, o)
	}
	write("stray.go")
	refused("", "stray.go")
}
