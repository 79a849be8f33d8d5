package main

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// image is one of the images in the file. They contain the same program, with different
// entrypoints.
type image struct {
	name       string
	entrypoint []string
	port       string // default listening port
	title      string
	health     *v1.HealthConfig
}

// The images to build. They are read-only.
var (
	roostImage = image{"roost", []string{"/usr/bin/roost"}, "8080/tcp", "Roost, a load balancer that keeps what belongs together together", roostHealth}
	fnlbImage  = image{"fnlb", []string{"/usr/bin/roost", "fnlb"}, "8081/tcp", "Roost in place of fnlb", nil}

	// roostHealth passes while the balancer is ready, whatever the health of its nodes.
	roostHealth = &v1.HealthConfig{Test: []string{"CMD", "/usr/bin/roost", "status", "--quiet"},
		Interval: 10 * time.Second, Timeout: 10 * time.Second, StartPeriod: 30 * time.Second}
)

// tag returns the image's name and tag, using only characters that registries allow.
func (i image) tag(r release) string {
	return i.name + ":" + strings.Map(func(c rune) rune {
		if c == '.' || c == '_' || c == '-' || ('0' <= c && c <= '9') || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') {
			return c
		}
		return '-'
	}, r.version)
}

// pack builds the tar file: an OCI image layout, plus the manifest.json that older Docker loaders
// need.
func pack(programs []program, r release) ([]byte, error) {
	dir, err := os.MkdirTemp("", "image")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	layers := make([]v1.Layer, len(programs))
	for i, p := range programs {
		if layers[i], err = layer(p.text, r.time, r.trial); err != nil {
			return nil, err
		}
	}
	var top v1.ImageIndex = empty.Index
	var list tarball.Manifest
	for _, im := range []image{roostImage, fnlbImage} {
		var platforms v1.ImageIndex = empty.Index
		for i, p := range programs {
			built, err := im.build(p.arch, layers[i], r)
			if err != nil {
				return nil, err
			}
			m, err := built.Manifest()
			if err != nil {
				return nil, err
			}
			platform := &v1.Platform{Architecture: p.arch, OS: "linux"}
			platforms = mutate.AppendManifests(platforms, mutate.IndexAddendum{Add: built, Descriptor: v1.Descriptor{Platform: platform}})
			tag := im.tag(r)
			if i > 0 {
				tag += "-" + p.arch
			}
			list = append(list, tarball.Descriptor{Config: blobName(m.Config.Digest), RepoTags: []string{tag}, Layers: []string{blobName(m.Layers[0].Digest)}})
		}
		// containerd, and thus Docker, needs the name with its registry. Other tools use ref.name.
		names := map[string]string{"org.opencontainers.image.ref.name": im.tag(r), "io.containerd.image.name": "docker.io/library/" + im.tag(r)}
		top = mutate.AppendManifests(top, mutate.IndexAddendum{Add: platforms, Descriptor: v1.Descriptor{Annotations: names}})
	}
	path, err := layout.Write(dir, top)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	if err := path.WriteFile("manifest.json", text, 0o644); err != nil {
		return nil, err
	}
	return archive(os.DirFS(dir), r.time)
}

// build returns the image for one architecture.
func (i image) build(arch string, layer v1.Layer, r release) (v1.Image, error) {
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	base, err := mutate.ConfigFile(base, i.config(arch, r))
	if err != nil {
		return nil, err
	}
	built, err := mutate.Append(base, mutate.Addendum{Layer: layer, History: v1.History{Created: v1.Time{Time: r.time}, CreatedBy: "packaging/release/image"}})
	if err != nil {
		return nil, err
	}
	return mutate.Annotations(built, i.labels(r)).(v1.Image), nil
}

// config returns the image configuration for one architecture, without layers.
func (i image) config(arch string, r release) *v1.ConfigFile {
	return &v1.ConfigFile{
		Created:      v1.Time{Time: r.time},
		Architecture: arch,
		OS:           "linux",
		Config: v1.Config{
			User:         fmt.Sprintf("%d:%[1]d", user), // numeric, so that Kubernetes can verify it is not root
			ExposedPorts: map[string]struct{}{i.port: {}},
			Env:          []string{"PATH=/usr/bin", "STATE_DIRECTORY=" + stateDir},
			Entrypoint:   i.entrypoint,
			WorkingDir:   "/",
			Labels:       i.labels(r),
			Healthcheck:  i.health,
		},
		RootFS: v1.RootFS{Type: "layers"},
	}
}

// labels returns the image's labels, using the predefined OCI annotation keys.
func (i image) labels(r release) map[string]string {
	m := map[string]string{
		"org.opencontainers.image.title":    i.title,
		"org.opencontainers.image.version":  r.version,
		"org.opencontainers.image.created":  r.time.Format(time.RFC3339),
		"org.opencontainers.image.licenses": "Apache-2.0",
	}
	if r.revision != "" {
		m["org.opencontainers.image.revision"] = r.revision
	}
	return m
}

// archive writes a layout as a tar file, sorted by name. AddFS would record times and owners.
func archive(dir fs.FS, at time.Time) ([]byte, error) {
	var text bytes.Buffer
	w := tar.NewWriter(&text)
	err := fs.WalkDir(dir, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() {
			return w.WriteHeader(&tar.Header{Name: name + "/", Mode: 0o755, ModTime: at, Typeflag: tar.TypeDir})
		}
		b, err := fs.ReadFile(dir, name)
		if err != nil {
			return err
		}
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, ModTime: at, Size: int64(len(b)), Typeflag: tar.TypeReg}); err != nil {
			return err
		}
		_, err = w.Write(b)
		return err
	})
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("write the image: %w", err)
	}
	return text.Bytes(), nil
}

// blobName returns the path of a blob in the layout.
func blobName(digest v1.Hash) string { return "blobs/sha256/" + digest.Hex }
