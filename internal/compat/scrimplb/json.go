package scrimplb

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"roost/internal/config"
	"roost/internal/format/textfile"
)

// maxFile is the maximum size of a JSON file. Typical files have a few hundred bytes.
const maxFile = 1 << 20

// readFile reads a regular file of at most limit bytes. It rejects pipes and devices, which could
// block startup.
func readFile(name string, limit int64) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, errors.Unwrap(err))
	}
	if !info.Mode().IsRegular() || info.Size() > limit {
		return nil, fmt.Errorf("%s: not a file of at most %d MiB", name, limit>>20)
	}
	return os.ReadFile(name)
}

// report collects the errors and warnings for one file.
type report struct {
	file             string
	errors, warnings []string
}

func (r *report) fail(key, format string, args ...any) {
	r.errors = append(r.errors, r.file+": "+key+": "+fmt.Sprintf(format, args...))
}

func (r *report) warn(key, format string, args ...any) {
	r.warnings = append(r.warnings, r.file+": "+key+": "+fmt.Sprintf(format, args...))
}

func (r *report) err() error {
	if len(r.errors) == 0 {
		return nil
	}
	return errors.New(strings.Join(r.errors, "\n"))
}

// document parses a file's top-level object.
func (r *report) document(file []byte) *object {
	text, err := textfile.Decode(file)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		r.fail(fmt.Sprint("line ", e.Line), "%s; %s", e.Cause, e.Fix)
		return &object{report: &report{}}
	}
	var syntax *json.SyntaxError
	if errors.As(json.Unmarshal(text, new(json.RawMessage)), &syntax) {
		r.fail(fmt.Sprint("line ", 1+bytes.Count(text[:max(syntax.Offset-1, 0)], []byte("\n"))), "invalid JSON: %v", syntax)
		return &object{report: &report{}}
	}
	return r.object("", text)
}

// object parses text as an object. If text is missing or invalid, it returns an empty object. For
// invalid text, further errors within the object are suppressed.
func (r *report) object(key string, text []byte) *object {
	var values map[string]json.RawMessage
	if text != nil && json.Unmarshal(text, &values) != nil {
		r.fail(cmp.Or(key, "line 1"), "must be an object, in braces")
		return &object{report: &report{}}
	}
	o := &object{report: r, prefix: strings.TrimPrefix(key+".", "."), unread: map[string]json.RawMessage{}}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		o.unread[strings.ToLower(name)] = values[name]
	}
	return o
}

// object is a JSON object whose keys are read one by one, ignoring case. null and "" select the
// default.
type object struct {
	report *report
	prefix string
	unread map[string]json.RawMessage
	failed []string
}

// fail reports an error, but only the first for each key.
func (o *object) fail(key, format string, args ...any) {
	if !slices.Contains(o.failed, key) {
		o.failed = append(o.failed, key)
		o.report.fail(o.prefix+key, format, args...)
	}
}

func (o *object) warnOfUnread() {
	for _, key := range slices.Sorted(maps.Keys(o.unread)) {
		o.report.warn(fmt.Sprintf("%.80q", o.prefix+key), "this key has no effect")
	}
}

func (o *object) take(key string) json.RawMessage {
	defer delete(o.unread, key)
	return o.unread[key]
}

func (o *object) get(key string, into any, kind string) {
	if text := o.take(key); text != nil && json.Unmarshal(text, into) != nil {
		o.fail(key, "must be %s", kind)
	}
}

func (o *object) object(key string) *object { return o.report.object(o.prefix+key, o.take(key)) }

func (o *object) objects(key string) (all []*object) {
	var list []json.RawMessage
	o.get(key, &list, "a list, in brackets")
	for i, text := range list {
		all = append(all, o.report.object(fmt.Sprintf("%s%s[%d]", o.prefix, key, i), text))
	}
	return all
}

func (o *object) text(key, def string) (text string) {
	o.get(key, &text, "a string, in quotes")
	return cmp.Or(text, def)
}

func (o *object) choice(key, def string, words ...string) string {
	word := strings.ToLower(o.text(key, def))
	if word != def && !slices.Contains(words, word) {
		o.fail(key, "%.80q is not one of %s", word, strings.Join(words, ", "))
	}
	return word
}

func (o *object) port(key string) uint16 {
	return checkPort(key, o.text(key, defaultPort), o.fail)
}

func (o *object) duration(key string, def time.Duration) time.Duration {
	text := o.text(key, def.String())
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		o.fail(key, `%.80q is not a duration such as "60s"`, text)
		return def
	}
	return min(d, 24*time.Hour)
}

// path reads a path, which is relative to the working directory as in scrimplb.
func (o *object) path(key string) string {
	path, err := config.ExpandHome(o.text(key, ""))
	if err == nil && path != "" {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		o.fail(key, "%v", err)
	}
	return path
}
