package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
)

type platform struct{ os, arch string }

// platforms returns the platforms that the release has binaries for.
func (r *release) platforms() []platform {
	if r.native {
		return []platform{{runtime.GOOS, runtime.GOARCH}}
	}
	return []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "amd64"}, {"darwin", "arm64"}}
}

func (r *release) binary(p platform) string { return filepath.Join(r.work, "roost-"+p.os+"-"+p.arch) }

// goFor runs the go command for p, overriding local settings that would affect the binary.
func (r *release) goFor(p platform, args ...string) (string, error) {
	flags := "-gcflags=all=-dwarf=false"
	if r.trial && p != (platform{runtime.GOOS, runtime.GOARCH}) {
		flags = "'-gcflags=all=-N -l -dwarf=false'" // .ci/compile has the same flags
	}
	return r.run([]string{"GOOS=" + p.os, "GOARCH=" + p.arch, "CGO_ENABLED=0", "GOAMD64=v1", "GOARM64=v8.0", "GOWORK=off",
		"GOFLAGS=-trimpath -buildvcs=false " + flags,
		"GOGC=400", "GOEXPERIMENT=", "GOFIPS140=off", "TZ=UTC", "SOURCE_DATE_EPOCH=" + strconv.FormatInt(r.time.Unix(), 10)}, "go", args...)
}

func (r *release) goHere(args ...string) (string, error) {
	return r.goFor(platform{runtime.GOOS, runtime.GOARCH}, args...)
}

// build writes the binaries, man pages, completions, schema and licence list to the work directory.
func (r *release) build() error {
	link := "-ldflags=-s -w -X " + r.module + "/internal/cli.releaseVersion=" + r.version + r.suffix
	for _, p := range r.platforms() {
		fmt.Printf("building %s/%s\n", p.os, p.arch)
		if _, err := r.goFor(p, "build", link, "-o", r.binary(p), "./cmd/roost"); err != nil {
			return err
		}
	}
	if _, err := r.goHere("run", link, "-tags=manual", "./cmd/roost", r.work); err != nil {
		return err
	}
	return r.collectLicences()
}

func (r *release) writeImage() error {
	name := filepath.Join(r.out, "roost_"+r.number()+"_image.tar")
	_, err := r.goHere("run", "-C", "packaging/release", "./image", "-binary", r.binary(platform{"linux", "ARCH"}), "-version", r.version,
		"-trial="+strconv.FormatBool(r.trial), "-o", name)
	return err
}

func (r *release) writeManifests() error {
	text, err := os.ReadFile(filepath.Join(r.source, "packaging/kubernetes/roost.yaml"))
	if err != nil {
		return err
	}
	name := "roost_" + r.number() + "_kubernetes.yaml"
	text = bytes.ReplaceAll(text, []byte("roost:VERSION"), []byte(r.image+":"+r.version))
	return r.write(name, bytes.ReplaceAll(text, []byte("THIS_FILE"), []byte(name)))
}
