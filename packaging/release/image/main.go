// Command image packs static binaries into an OCI image, without a daemon or network access. The
// result is one tar file that skopeo, podman, containerd and Docker can load.
//
// The output is reproducible, so that anyone who builds a release can compare digests. This
// requires the same binaries and the same Go version for this command, which compresses the layers.
//
// The image has no shell and no CA bundle, because the public roots are built into the binary. A test checks
// that the Dockerfile describes the same contents. Signing and pushing are left to other tools.
package main

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"debug/elf"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

func main() {
	if err := run(os.Args[1:]); errors.Is(err, flag.ErrHelp) {
		os.Exit(2)
	} else if err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	fs := flag.NewFlagSet("image", flag.ContinueOnError)
	out := fs.String("o", "bin/roost-image.tar", "`file` to write")
	archs := fs.String("arch", "amd64,arm64", "`architectures`; who cannot choose gets the first")
	binary := fs.String("binary", "bin/roost-linux-ARCH", "`file` of each; ARCH stands for the architecture")
	version := fs.String("version", "", "the `version` of binaries that don't say it in their build information")
	trial := fs.Bool("trial", false, "save time: compress less")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("%q: only flags are known", fs.Arg(0))
	}
	var programs []program
	for arch := range strings.SplitSeq(*archs, ",") {
		p, err := readProgram(strings.ReplaceAll(*binary, "ARCH", arch), arch)
		if err != nil {
			return err
		}
		programs = append(programs, p)
	}
	r, err := releaseOf(programs)
	if err != nil {
		return err
	}
	r.version = cmp.Or(*version, r.version)
	r.trial = *trial
	if epoch := os.Getenv("SOURCE_DATE_EPOCH"); epoch != "" {
		seconds, err := strconv.ParseInt(epoch, 10, 64)
		if err != nil {
			return fmt.Errorf("read SOURCE_DATE_EPOCH: %w", err)
		}
		r.time = time.Unix(seconds, 0).UTC()
	}
	text, err := pack(programs, r)
	if err != nil {
		return err
	}
	if err := writeWhole(*out, text); err != nil {
		return err
	}
	fmt.Printf("%s: %s and %s for %s\n", *out, roostImage.tag(r), fnlbImage.tag(r), *archs)
	return nil
}

// program is a binary for one architecture.
type program struct {
	arch string
	text []byte
	info *buildinfo.BuildInfo
}

// machines lists the supported architectures. It is read-only.
var machines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

// readProgram reads a binary and checks that it can run in an otherwise empty image.
func readProgram(name, arch string) (program, error) {
	machine, ok := machines[arch]
	if !ok {
		return program{}, fmt.Errorf("architecture %q is not known: amd64 and arm64 are", arch)
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return program{}, fmt.Errorf("read the binary for %s: %w", arch, err)
	}
	f, err := elf.NewFile(bytes.NewReader(text))
	if err != nil {
		return program{}, fmt.Errorf("%s is no program for Linux: %w", name, err)
	}
	if f.Machine != machine {
		return program{}, fmt.Errorf("%s is a program for %v, not for %s", name, f.Machine, arch)
	}
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return program{}, fmt.Errorf("%s needs shared libraries, which the image does not have: build it with CGO_ENABLED=0", name)
		}
	}
	info, err := buildinfo.Read(bytes.NewReader(text))
	if err != nil {
		return program{}, fmt.Errorf("%s does not say what it was built from: %w", name, err)
	}
	return program{arch, text, info}, nil
}

// release holds the version information embedded in the binaries.
type release struct {
	version  string
	revision string    // VCS revision; empty if unknown
	time     time.Time // commit time; used for all timestamps, for reproducibility
	trial    bool      // see the flag
}

// releaseOf returns the release of the programs, which must all be the same.
func releaseOf(programs []program) (release, error) {
	var r release
	for i, p := range programs {
		this := release{version: p.info.Main.Version, time: time.Unix(0, 0).UTC()}
		if this.version == "" || this.version == "(devel)" {
			this.version = "devel"
		}
		for _, s := range p.info.Settings {
			switch s.Key {
			case "vcs.revision":
				this.revision = s.Value
			case "vcs.time":
				t, err := time.Parse(time.RFC3339, s.Value)
				if err != nil {
					return release{}, fmt.Errorf("read the time of the source: %w", err)
				}
				this.time = t.UTC()
			}
		}
		if i > 0 && this != r {
			return release{}, fmt.Errorf("the binary for %s is of %s, that for %s of %s: build them together", programs[0].arch, r.version, p.arch, this.version)
		}
		r = this
	}
	return r, nil
}

// writeWhole writes a file atomically.
func writeWhole(name string, text []byte) error {
	f, err := os.CreateTemp(filepath.Dir(name), ".image-*")
	if err != nil {
		return fmt.Errorf("write the image: %w", err)
	}
	defer os.Remove(f.Name())
	_, err = f.Write(text)
	err = errors.Join(err, f.Chmod(0o644), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		return fmt.Errorf("write the image: %w", err)
	}
	return nil
}
