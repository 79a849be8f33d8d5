package config

import (
	"fmt"
	"path/filepath"
	"strings"
)

// off is the keyword that disables a feature.
const off = "off"

// Default names of the files in the state directory.
const (
	databaseName = "roost.db"
	tokenName    = "admin.token"
	socketName   = "roost.sock"
)

// stateDir returns the default state directory: the one that systemd created, or /var/lib/roost for
// root, or the user's state directory (XDG Base Directory Specification 0.8). It returns "" if
// there is none.
func stateDir(env func(string) (string, bool), root bool) string {
	if dir := firstDir(env, "STATE_DIRECTORY"); dir != "" {
		return dir
	}
	if root {
		return "/var/lib/roost"
	}
	if dir := firstDir(env, "XDG_STATE_HOME"); dir != "" {
		return filepath.Join(dir, "roost")
	}
	if home := firstDir(env, "HOME"); home != "" {
		return filepath.Join(home, ".local", "state", "roost")
	}
	return ""
}

// DefaultState returns the default state directory, or "" if there is none.
func DefaultState() string { return realSystem("").state }

// firstDir returns the first directory in an environment variable. systemd lists all of a unit's
// directories, separated by colons (systemd.exec(5)). A relative path is ignored.
func firstDir(env func(string) (string, bool), name string) string {
	val, _ := env(name)
	dir, _, _ := strings.Cut(val, ":")
	if !filepath.IsAbs(dir) {
		return ""
	}
	return filepath.Clean(dir)
}

// filePath converts a path written by an operator to an absolute path. It expands ~ itself, because
// shells do not expand it in --state=~/roost, and nothing expands it in files.
func (d *decoder) filePath(v value, text string) (path string, ok bool) {
	text = strings.Trim(text, spaces)
	first, rest, _ := strings.Cut(text, "/")
	name, isVariableName := strings.CutPrefix(first, "$")
	switch {
	case !d.pathExists(text) && !d.checkLookalikes(v, text):
	case text == "":
		d.fail(v, CodeValue, "", "the file name is empty")
	case strings.Contains(text, "://"):
		d.fail(v, CodeValue, "write only the path", "%s is a URL, not a path", quoted(text))
	case first == "~" && d.home == "":
		d.fail(v, CodeEnvironment, "set it, or write the full path", "cannot expand ~, because the environment variable HOME does not name a home directory")
	case first == "~":
		return filepath.Join(d.home, rest), true
	case first[:min(1, len(first))] == "~":
		d.fail(v, CodeValue, fmt.Sprintf("write the full path, or ./%s for a file of that name", clip(first)), "%s looks like a user's home directory, which Roost does not expand", quoted(first))
	case isVariableName && isVariable(name):
		fix := fmt.Sprintf("write ${%s}, or ./%s for a file of that name", name, first)
		if d.flags != nil {
			fix = fmt.Sprintf("let the shell expand it, or write ./%s for a file of that name", first)
		}
		d.fail(v, CodeEnvironment, fix, "%s would be used as a literal file name, not as an environment variable", first)
	default:
		d.advise(v, CodeValue, fileAdvice(text))
		return d.path(text), true
	}
	return "", false
}

// pathExists reports whether name contains lookalike characters and yet names an existing file, in
// which case it is not a typo.
func (d *decoder) pathExists(name string) bool {
	if _, what := lookalike(name); what == "" || d.stat == nil {
		return false
	}
	_, err := d.stat(d.path(name))
	return err == nil
}

// ExpandHome expands a leading ~ in a command-line path, in the same way as in settings.
func ExpandHome(path string) (string, error) {
	if !strings.HasPrefix(path, "~") {
		return path, nil
	}
	d := &decoder{system: realSystem(""), bytesLeft: maxText}
	if whole, ok := d.filePath(value{}, path); ok {
		return whole, nil
	}
	return "", d.firstError("path", path)
}

// readState reads the state directory setting.
func (f *configDraft) readState(d *decoder, v value) {
	if d.collect != nil {
		return
	}
	f.stateAt = v
	if !v.written() {
		f.cfg.State = d.state
		f.cfg.HasDefaultState = true
		if f.cfg.State == "" {
			d.fail(v, CodeMissing, "set HOME, or write state: DIRECTORY or state: off", "no default state directory is available")
		}
		v.setEffective(f.cfg.State)
		return
	}
	if text, ok := d.text(v); ok && text != off {
		if text == "memory" {
			d.warn(v, CodeValue, "write off to keep nothing, or ./memory", `the state is kept in a directory named "memory"`)
		}
		f.cfg.State = d.fileName(v)
	}
}
