package main

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// licences is the file with the notices that the dependencies' licences require.
const licences = "THIRD-PARTY-LICENSES"

// stdlib is the name that scanners use for Go's standard library.
const stdlib = "stdlib"

// modules returns the versions of all modules in any binary, from the binaries' build information.
func (r *release) modules() (map[string]string, error) {
	versions := map[string]string{}
	for _, p := range r.platforms() {
		info, err := buildinfo.ReadFile(r.binary(p))
		if err != nil {
			return nil, err
		}
		versions[stdlib] = strings.TrimPrefix(info.GoVersion, "go")
		for _, m := range info.Deps {
			m = cmp.Or(m.Replace, m)
			versions[m.Path] = m.Version
		}
	}
	return versions, nil
}

func (r *release) writeSBOM() error {
	versions, err := r.modules()
	if err != nil {
		return err
	}
	component := func(kind cdx.ComponentType, path, version string) cdx.Component {
		url := "pkg:golang/" + path + "@" + strings.ReplaceAll(version, "+", "%2B")
		return cdx.Component{Type: kind, Name: path, Version: version, PackageURL: url, BOMRef: url}
	}
	self := component(cdx.ComponentTypeApplication, r.module, r.version)
	self.Licenses = &cdx.Licenses{{License: &cdx.License{ID: "Apache-2.0"}}}
	var components []cdx.Component
	var refs []string
	for _, path := range slices.Sorted(maps.Keys(versions)) {
		c := component(cdx.ComponentTypeLibrary, path, versions[path])
		components, refs = append(components, c), append(refs, c.BOMRef)
	}
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: r.time.Format(time.RFC3339), Component: &self}
	bom.Components, bom.Dependencies = &components, &[]cdx.Dependency{{Ref: self.BOMRef, Dependencies: &refs}}
	var text bytes.Buffer
	if err := cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6); err != nil {
		return err
	}
	return r.write("roost_"+r.number()+"_sbom.cdx.json", text.Bytes())
}

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-.][a-z0-9.-]*)?$`)

func (r *release) collectLicences() error {
	versions, err := r.modules()
	if err != nil {
		return err
	}
	paths := slices.Sorted(maps.Keys(versions))
	modules := slices.Clone(paths)
	// x/sys has the same licence as Go, whose own licence file some systems install elsewhere.
	modules[slices.Index(modules, stdlib)] = "golang.org/x/sys"
	listed, err := r.goHere(append([]string{"list", "-m", "-f={{.Path}} {{.Dir}}"}, modules...)...)
	if err != nil {
		return err
	}
	dirs := map[string]string{}
	for line := range strings.SplitSeq(listed, "\n") {
		module, dir, _ := strings.Cut(line, " ")
		dirs[module] = dir
	}
	var all []byte
	for i, path := range paths {
		dir := dirs[modules[i]]
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.IsDir() || !licenceFile.MatchString(e.Name()) })
		if len(entries) == 0 {
			return fmt.Errorf("%s has no licence", path)
		}
		for _, e := range entries {
			text, err := os.ReadFile(filepath.Join(dir, e.Name()))
			if err != nil {
				return err
			}
			all = fmt.Appendf(all, "==== %s %s: %s\n\n%s\n", path, versions[path], e.Name(), text)
		}
	}
	return os.WriteFile(filepath.Join(r.work, licences), all, 0o644)
}
