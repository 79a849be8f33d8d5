package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

func main() {
	var r release
	flag.StringVar(&r.source, "source", ".", "the `folder` of the source")
	flag.StringVar(&r.version, "version", "", "the `version`, such as v1.2.3; default: the tag of the commit, or else the number in the source")
	flag.StringVar(&r.image, "image", "roost", "the `name` under which Kubernetes finds the image, without a tag")
	flag.BoolVar(&r.trial, "trial", false, "save time: compress less, and do not optimize the binaries of other platforms; never publish the result")
	flag.BoolVar(&r.native, "native", false, "build only for this machine's platform, to test archives or packages")
	out := flag.String("o", "bin/release", "the `folder` to make, relative to the source")
	only := flag.String("only", "", "make one `part` alone: archives, packages, image, kubernetes, sbom or goproxy")
	flag.Parse()
	if err := r.make(*out, *only); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// release is a release that is being built.
type release struct {
	origin
	image  string
	trial  bool   // see the flag
	native bool   // likewise
	work   string // directory for intermediate files
	out    string // staging directory for the output
}

const checksums = "SHA256SUMS"

func (r *release) make(out, only string) (err error) {
	if err := r.identify(); err != nil {
		return err
	}
	if !filepath.IsAbs(out) {
		out = filepath.Join(r.source, out)
	}
	if entries, _ := os.ReadDir(out); len(entries) > 0 {
		return fmt.Errorf("%s is not empty: remove it, or name another folder by OUT=", out)
	}
	if err := os.MkdirAll(filepath.Dir(out), 0o755); err != nil {
		return err
	}
	r.work, err = os.MkdirTemp(filepath.Dir(out), ".release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(r.work)
	r.out = filepath.Join(r.work, "out")
	if err := os.Mkdir(r.out, 0o755); err != nil {
		return err
	}
	if err := r.makeParts(only); err != nil {
		return err
	}
	if err := r.writeChecksums(); err != nil {
		return err
	}
	os.Remove(out)                                // it is empty or does not exist
	if err := os.Rename(r.out, out); err != nil { // publish the release atomically
		return err
	}
	fmt.Printf("%s: roost %s\n", out, r.version)
	if !r.trial {
		fmt.Println("Before you publish it, run 'make hosts', which tests other kernels and arm64.")
	}
	return nil
}

func (r *release) makeParts(only string) error {
	built, found := false, false
	for _, part := range []struct {
		name        string
		needsBuilds bool
		write       func() error
	}{
		{"goproxy", false, r.writeModuleProxy},
		{"kubernetes", false, r.writeManifests},
		{"archives", true, r.writeArchives},
		{"packages", true, r.writePackages},
		{"image", true, r.writeImage},
		{"sbom", true, r.writeSBOM},
	} {
		if only != "" && only != part.name {
			continue
		}
		if found = true; part.needsBuilds && !built {
			if err := r.build(); err != nil {
				return err
			}
			built = true
		}
		if err := part.write(); err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
	}
	if !found {
		return fmt.Errorf("a release has no part %q", only)
	}
	return nil
}

// write adds a file to the release.
func (r *release) write(name string, text []byte) error {
	path := filepath.Join(r.out, name)
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, text, 0o644))
}

func (r *release) writeChecksums() error {
	var sums []byte
	all := os.DirFS(r.out)
	err := fs.WalkDir(all, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(all, name)
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(text), name)
		return err
	})
	if err != nil {
		return err
	}
	return r.write(checksums, sums)
}
