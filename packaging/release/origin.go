package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

// origin describes the source of a release.
type origin struct {
	source  string // source directory
	module  string
	version string
	suffix  string // "+" and the commit, which binaries report unless a tag or a flag has named the version
	time    time.Time
	files   []string // source files
}

// identify fills in the fields that flags did not set, using git if the source is a checkout.
func (o *origin) identify() (err error) {
	o.source, err = filepath.Abs(o.source)
	if err != nil {
		return err
	}
	goMod, err := os.ReadFile(filepath.Join(o.source, "go.mod"))
	if err != nil {
		return err
	}
	o.module = modfile.ModulePath(goMod)
	epoch := os.Getenv("SOURCE_DATE_EPOCH")
	if _, err = os.Stat(filepath.Join(o.source, ".git")); err == nil {
		err = o.askGit(&epoch)
	} else if epoch == "" {
		err = errors.New("this is no checkout, so set SOURCE_DATE_EPOCH to the time of its commit")
	} else {
		err = o.listFiles()
	}
	if err == nil && o.version == "" {
		err = o.readVersion()
	}
	if err != nil {
		return err
	}
	if semver.Canonical(o.version) != o.version {
		return fmt.Errorf("%q is not a version like v1.2.3 or v1.2.3-rc.1", o.version)
	}
	seconds, err := strconv.ParseUint(epoch, 10, 32)
	if err != nil {
		return fmt.Errorf("SOURCE_DATE_EPOCH is %q, not seconds since 1970", epoch)
	}
	o.time = time.Unix(int64(seconds), 0).UTC()
	return nil
}

// versionFile is in Roost's own module, which this one does not import.
const versionFile = "internal/cli/buildversion/buildversion.go"

func (o *origin) readVersion() error {
	text, err := os.ReadFile(filepath.Join(o.source, versionFile))
	if err != nil {
		return err
	}
	match := regexp.MustCompile(`(?m)^const Number = "(.*)"`).FindSubmatch(text)
	if match == nil {
		return fmt.Errorf("%s lacks the constant Number", versionFile)
	}
	o.version = "v" + string(match[1])
	return nil
}

// newFixture matches the line of git status for the fixture that an earlier make release has left. It is not part of a release.
var newFixture = regexp.MustCompile(`(?m)^\?\? e2e/testdata/stored/.*\.zip\n?`)

func (o *origin) askGit(epoch *string) error {
	changed, err := o.run(nil, "git", "status", "--porcelain")
	if err != nil {
		return err
	}
	changed = newFixture.ReplaceAllString(changed, "")
	if changed != "" {
		return fmt.Errorf("the checkout has changes; commit or remove them:\n%s", changed)
	}
	if o.version == "" {
		tags, err := o.run(nil, "git", "-c", "versionsort.suffix=-", "tag", "--points-at=HEAD", "--sort=-version:refname", "--list", "v*")
		if err != nil {
			return err
		}
		o.version, _, _ = strings.Cut(tags, "\n")
	}
	if o.version == "" {
		commit, err := o.run(nil, "git", "rev-parse", "HEAD")
		if err != nil {
			return err
		}
		o.suffix = "+" + commit[:8]
	}
	if *epoch == "" {
		*epoch, err = o.run(nil, "git", "log", "-1", "--no-show-signature", "--format=%ct")
		if err != nil {
			return err
		}
	}
	files, err := o.run(nil, "git", "ls-files", "-z")
	o.files = strings.FieldsFunc(files, func(c rune) bool { return c == 0 })
	return err
}

// listFiles lists the files of an unpacked source archive, except build outputs.
func (o *origin) listFiles() error {
	return fs.WalkDir(os.DirFS(o.source), ".", func(name string, d fs.DirEntry, err error) error {
		if name == "bin" {
			return fs.SkipDir
		}
		if err == nil && !d.IsDir() && name != "roost" {
			o.files = append(o.files, name)
		}
		return err
	})
}

// number returns the version without its "v", for file names.
func (o *origin) number() string { return strings.TrimPrefix(o.version, "v") }

// run runs a program in the source directory and returns its output.
func (o *origin) run(env []string, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = o.source, append(os.Environ(), env...)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, &errs)
	}
	return strings.TrimRight(string(out), "\n"), nil
}
