package config

import (
	"fmt"
	"path/filepath"
	"strings"
)

// off is written where something is left out altogether.
const off = "off"

// Names of what a balancer keeps in its state directory, unless a setting says otherwise.
const (
	databaseName = "roost.db"
	tokenName    = "admin.token"
	socketName   = "roost.sock"
)

// stateDir is where a balancer keeps its state by default: where systemd made a directory for it, where
// the system's services keep theirs, or where a user's programs do (XDG Base Directory Specification 0.8). "": nowhere.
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

// DefaultState is the state directory of a configuration that names none, or "".
func DefaultState() string { return realSystem("").state }

// firstDir reads a variable that names directories, of which the first counts: systemd names all that a unit has, with
// colons between (systemd.exec(5)). What is not absolute means nothing to the one who reads it.
func firstDir(env func(string) (string, bool), name string) string {
	val, _ := env(name)
	dir, _, _ := strings.Cut(val, ":")
	if !filepath.IsAbs(dir) {
		return ""
	}
	return filepath.Clean(dir)
}

// filePath makes a whole path of one that an operator wrote. ~ is the home directory there too: shells do not replace it in
// --state=~/roost, and no file has it replaced.
func (d *decoder) filePath(v value, text string) (path string, ok bool) {
	text = strings.Trim(text, spaces)
	first, rest, _ := strings.Cut(text, "/")
	name, isVariableName := strings.CutPrefix(first, "$")
	switch {
	case !d.isThere(text) && !d.checkLookalikes(v, text):
	case text == "":
		d.fail(v, CodeValue, "", "the file has no name")
	case strings.Contains(text, "://"):
		d.fail(v, CodeValue, "write the path alone", "%s is a URL, not a path", quoted(text))
	case first == "~" && d.home == "":
		d.fail(v, CodeEnvironment, "set it, or write the whole path", "~ is the home directory, and the environment variable HOME does not say which that is")
	case first == "~":
		return filepath.Join(d.home, rest), true
	case first[:min(1, len(first))] == "~":
		d.fail(v, CodeValue, fmt.Sprintf("write the whole path, or ./%s for a file of that name", clip(first)), "%s may be the home directory of a user, which is not looked up", quoted(first))
	case isVariableName && isVariable(name):
		fix := fmt.Sprintf("write ${%s}, or ./%s for a file of that name", name, first)
		if d.flags != nil {
			fix = fmt.Sprintf("let the shell replace it, or write ./%s for a file of that name", first)
		}
		d.fail(v, CodeEnvironment, fix, "%s would be a file of that name, not the environment variable", first)
	default:
		return d.path(text), true
	}
	return "", false
}

// isThere reports whether there is a file of just this name: then it is no misspelling.
func (d *decoder) isThere(name string) bool {
	if _, what := lookalike(name); what == "" || d.stat == nil {
		return false
	}
	_, err := d.stat(d.path(name))
	return err == nil
}

// ExpandHome is a path of the command line, with the home directory in place of ~ as settings have it.
func ExpandHome(path string) (string, error) {
	if !strings.HasPrefix(path, "~") {
		return path, nil
	}
	d := &decoder{system: realSystem(""), bytesLeft: maxText}
	if whole, ok := d.filePath(value{}, path); ok {
		return whole, nil
	}
	return "", d.refusal("path", path)
}

// readState reads where the balancer keeps what lasts.
func (f *configDraft) readState(d *decoder, v value) {
	if d.collect != nil {
		return
	}
	f.stateAt = v
	if !v.written() {
		if f.cfg.State = d.state; f.cfg.State == "" {
			d.fail(v, CodeMissing, "set HOME, or write state: DIRECTORY or state: off", "there is no directory for what must last")
		}
		v.setEffective(f.cfg.State)
		return
	}
	if text, ok := d.text(v); ok && text != off {
		f.cfg.State = d.fileName(v)
	}
}
