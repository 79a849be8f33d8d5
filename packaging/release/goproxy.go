package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

// writeModuleProxy writes the source in the layout of Go's module proxy, so that 'go install' works
// from any web server.
func (r *release) writeModuleProxy() error {
	if host, _, _ := strings.Cut(r.module, "/"); !strings.Contains(host, ".") {
		fmt.Printf("no goproxy folder: Go fetches no module named %q; see 'make module'\n", r.module)
		return nil
	}
	var files []zip.File
	for _, name := range slices.Sorted(slices.Values(r.files)) {
		files = append(files, sourceFile{r.source, name})
	}
	var packed bytes.Buffer
	if err := zip.Create(&packed, module.Version{Path: r.module, Version: r.version}, files); err != nil {
		return err
	}
	path, errPath := module.EscapePath(r.module)
	version, errVersion := module.EscapeVersion(r.version)
	goMod, err := os.ReadFile(filepath.Join(r.source, "go.mod"))
	if err := errors.Join(err, errPath, errVersion); err != nil {
		return err
	}
	dir := "goproxy/" + path + "/@v/"
	return errors.Join(
		r.write(dir+"list", []byte(r.version+"\n")),
		r.write(dir+version+".info", fmt.Appendf(nil, "{\"Version\":%q,\"Time\":%q}\n", r.version, r.time.Format(time.RFC3339))),
		r.write(dir+version+".mod", goMod),
		r.write(dir+version+".zip", packed.Bytes()))
}

type sourceFile struct{ root, name string }

func (f sourceFile) Path() string                 { return f.name }
func (f sourceFile) Lstat() (fs.FileInfo, error)  { return os.Lstat(filepath.Join(f.root, f.name)) }
func (f sourceFile) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(f.root, f.name)) }
