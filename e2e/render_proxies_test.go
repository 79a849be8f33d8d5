package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// startRendered starts nginx or HAProxy with the output of roost render, and returns the notes that the command printed.
func startRendered(t *testing.T, name, addr, dir, conf string) (notes string) {
	t.Helper()
	path := program(t, name)
	file, notes := writeRendered(t, name, dir, conf)
	args := []string{"-db", "-f", file}
	if name == "nginx" {
		main := fmt.Sprintf(`daemon off; master_process off; pid %[1]s/pid; error_log stderr; events {}
			http { access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s;
			scgi_temp_path %[1]s; include %[2]s; }`, dir, file)
		if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(main), 0o600); err != nil {
			t.Fatal(err)
		}
		args = []string{"-e", "stderr", "-p", dir, "-c", filepath.Join(dir, "nginx.conf")}
	}
	start(t, exec.Command(path, args...)).listens(t, addr)
	return notes
}

// writeRendered renders conf for a program into dir.
func writeRendered(t *testing.T, name, dir, conf string) (file, notes string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "roost.yaml"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	text, notes, code := command(t, patience, dir, roostBinary(t), "render", name, "-c", "roost.yaml")
	if code != 0 {
		t.Fatalf("roost render %s: exit code %d, want 0\n%s", name, code, notes)
	}
	file = filepath.Join(dir, "roost.conf")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file, notes
}
