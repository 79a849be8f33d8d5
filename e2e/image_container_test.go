package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// madeImage is an archive of images with their tag, and the options for running them.
type madeImage struct {
	file    string
	version string

	mounts   map[string]string // contents of files to mount, by path in the container
	readOnly bool              // mount all but the state directory read-only
}

// container is a running container and its runc process.
type container struct {
	*child
	id   string
	runc []string
	root string // its file system
}

// exec runs a program in the container, as "docker exec" does.
func (c *container) exec(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return command(t, patience, "", program(t, "runc"), append(append(c.runc, "exec", c.id), args...)...)
}

// start unpacks an image and runs it in the host's network. Like "docker run", it appends args to the entry point.
func (im madeImage) start(t *testing.T, name string, args ...string) *container {
	t.Helper()
	dir := shortDir(t)
	tool := func(name string, args ...string) {
		t.Helper()
		if out, errs, code := command(t, patience, dir, program(t, name), args...); code != 0 {
			t.Fatalf("%s %s: exit code %d, want 0\n%s%s", name, strings.Join(args, " "), code, out, errs)
		}
	}
	ref := name + ":" + im.version
	tool("skopeo", "inspect", "docker-archive:"+im.file+":"+ref) // the format of docker load
	tool("skopeo", "--insecure-policy", "copy", "oci-archive:"+im.file+":"+ref, "oci:layout:image")
	tool("umoci", "unpack", "--image", "layout:image", "bundle")

	bundle := filepath.Join(dir, "bundle")
	var spec map[string]any
	text, err := os.ReadFile(filepath.Join(bundle, "config.json"))
	if err == nil {
		err = json.Unmarshal(text, &spec)
	}
	if err != nil {
		t.Fatal(err)
	}
	process := spec["process"].(map[string]any)
	linux := spec["linux"].(map[string]any)
	process["terminal"] = false
	for _, a := range args {
		process["args"] = append(process["args"].([]any), a)
	}
	var spaces []any
	for _, ns := range linux["namespaces"].([]any) {
		if ns.(map[string]any)["type"] != "network" {
			spaces = append(spaces, ns)
		}
	}
	linux["namespaces"] = spaces
	bind := func(from, to, mode string) {
		spec["mounts"] = append(spec["mounts"].([]any), map[string]any{"source": from, "destination": to, "type": "bind", "options": []string{"bind", mode}})
	}
	for path, text := range im.mounts {
		from := filepath.Join(dir, filepath.Base(path))
		// Mode and group are those that the manifests give to a secret.
		if err := errors.Join(os.WriteFile(from, []byte(text), 0o440), os.Chmod(from, 0o440), os.Chown(from, 0, 65532)); err != nil {
			t.Fatal(err)
		}
		bind(from, path, "ro")
	}
	if im.readOnly {
		spec["root"].(map[string]any)["readonly"] = true
		bind(filepath.Join(bundle, "rootfs/var/lib/roost"), "/var/lib/roost", "rw")
	}
	if text, err = json.Marshal(spec); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), text, 0o600); err != nil {
		t.Fatal(err)
	}

	c := &container{id: filepath.Base(dir), runc: []string{"--root", filepath.Join(dir, "runc")}, root: filepath.Join(bundle, "rootfs")}
	runc := func(args ...string) *exec.Cmd { return exec.Command(program(t, "runc"), append(c.runc, args...)...) }
	t.Cleanup(func() { runc("delete", "--force", c.id).Run() }) // killing runc does not stop the container
	c.child = start(t, runc("run", "--bundle", bundle, c.id))
	return c
}
