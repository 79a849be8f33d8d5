package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

const description = `Load balancer that keeps what belongs together together
All traffic of a key (function, tenant, device group, session) goes to the
same few servers, so that containers stay hot and caches warm.`

func (r *release) writePackages() error {
	for _, p := range r.platforms() {
		if p.os != "linux" {
			continue
		}
		for _, packager := range []nfpm.Packager{deb.Default, rpm.DefaultRPM} {
			info, err := r.describe(p, packager == deb.Default)
			if err != nil {
				return err
			}
			var packed bytes.Buffer
			name := packager.ConventionalFileName(info)
			if err := packager.Package(info, &packed); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if err := r.write(name, packed.Bytes()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *release) describe(p platform, debian bool) (*nfpm.Info, error) {
	script := func(name string) string { return filepath.Join(r.source, "packaging/linux", name+".sh") }
	info := &nfpm.Info{Name: "roost", Arch: p.arch, Version: r.version, MTime: r.time, Section: "net", Priority: "optional",
		Maintainer: "The Roost authors", Description: description, License: "Apache-2.0", DisableGlobbing: true}
	info.Scripts = nfpm.Scripts{PreInstall: script("preinstall"), PostInstall: script("postinstall"), PreRemove: script("preremove"), PostRemove: script("postremove")}
	info.RPM.BuildHost = "localhost"
	if r.trial {
		level := fmt.Sprintf("gzip:%d", r.gzipLevel())
		info.Deb.Compression, info.RPM.Compression = level, level
	}
	if debian { // for useradd
		info.Deb.Predepends = []string{"passwd"}
	} else {
		info.Depends = []string{"/usr/sbin/useradd"}
	}
	for _, dir := range []string{"/etc/roost", "/usr/share/roost", "/usr/share/roost/grafana", "/usr/share/roost/prometheus", "/usr/lib/systemd/system/libpod-.scope.d", docFolder} { // rpm removes only what it owns
		info.Contents = append(info.Contents, &files.Content{Destination: dir, Type: files.TypeDir, FileInfo: &files.ContentFileInfo{Mode: 0o755, MTime: r.time}})
	}
	for _, f := range r.contents(p) {
		c := &files.Content{Source: f.from, Destination: f.installed, FileInfo: &files.ContentFileInfo{Mode: f.mode, MTime: r.time}}
		switch {
		case f.installed == configFile: // it may come to hold passwords
			c.Type, c.FileInfo.Group, c.FileInfo.Mode = files.TypeConfigNoReplace, "roost", 0o640
		case strings.HasPrefix(f.installed, "/etc/"):
			c.Type = files.TypeConfigNoReplace
		case strings.HasPrefix(f.installed, manFolder):
			c.Source, c.Destination = c.Source+".gz", c.Destination+".gz"
			if err := compress(f.from, c.Source); err != nil {
				return nil, err
			}
		case debian:
			c.Destination = strings.Replace(c.Destination, "zsh/site-functions", "zsh/vendor-completions", 1)
		}
		info.Contents = append(info.Contents, c)
	}
	return nfpm.WithDefaults(info), nil
}

func compress(from, to string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err = w.Write(text)
	return errors.Join(err, w.Close(), os.WriteFile(to, packed.Bytes(), 0o644))
}
