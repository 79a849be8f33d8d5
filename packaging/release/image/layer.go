package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// user is the UID that runs the program. Distroless images use the same UID, which systems do not
// assign to people.
const user = 65532

// file is an entry of the layer.
type file struct {
	name  string // directories end with a slash
	mode  int64
	owner int
	text  []byte
	link  string // target of a symbolic link
}

// files returns the whole root file system, sorted. It contains no shell or other executable.
func files(program []byte) []file {
	return []file{
		{name: "etc/", mode: 0o755},
		{name: "etc/group", mode: 0o644, text: fmt.Appendf(nil, "root:x:0:\nroost:x:%d:\n", user)},
		{name: "etc/passwd", mode: 0o644, text: fmt.Appendf(nil, "root:x:0:0:root:/:/usr/bin/nologin\nroost:x:%d:%[1]d:roost:%s:/usr/bin/nologin\n", user, stateDir)},
		{name: "tmp/", mode: 0o1777, owner: user},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/fnlb", mode: 0o777, link: "roost"},
		{name: "usr/bin/roost", mode: 0o755, text: program},
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: "var/lib/roost/", mode: 0o700, owner: user},
	}
}

// stateDir is where roost keeps its state in a container.
const stateDir = "/var/lib/roost"

// layer packs a program's root file system.
func layer(program []byte, at time.Time, fast bool) (v1.Layer, error) {
	var text bytes.Buffer
	w := tar.NewWriter(&text)
	for _, f := range files(program) {
		h := &tar.Header{Name: f.name, Mode: f.mode, Uid: f.owner, Gid: f.owner, ModTime: at, Typeflag: tar.TypeReg, Size: int64(len(f.text))}
		switch {
		case f.link != "":
			h.Typeflag = tar.TypeSymlink
			h.Linkname = f.link
		case f.name[len(f.name)-1] == '/':
			h.Typeflag = tar.TypeDir
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, fmt.Errorf("pack %s: %w", f.name, err)
		}
		if _, err := w.Write(f.text); err != nil {
			return nil, fmt.Errorf("pack %s: %w", f.name, err)
		}
	}
	if err := w.Close(); err != nil {
		return nil, fmt.Errorf("pack the layer: %w", err)
	}
	level := gzip.DefaultCompression
	if fast {
		level = gzip.BestSpeed
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(text.Bytes())), nil }
	return tarball.LayerFromOpener(open, tarball.WithCompressionLevel(level), tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
}
