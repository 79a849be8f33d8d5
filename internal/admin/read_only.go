package admin

// The output of a program may hold secrets, so a read-only login does not get it. Handlers, views and feeds do not
// know about this rule: Server.handle passes every response to such a login through an outputFilter.

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"roost/internal/core"
)

// outputHidden is the value of no_output for a read-only login.
const outputHidden = "A read-only login does not show a program's output, which may contain secrets."

// outputFilter is a ResponseWriter that removes the output of programs. It works line by line, because each JSON
// response and each event's data is one line. The caller must call finish after the last write.
type outputFilter struct {
	http.ResponseWriter
	pending []byte // the start of a line
	isCut   bool   // a plain text has reached core.OutputMark, so the rest of the response is dropped
}

func (f *outputFilter) WriteHeader(status int) {
	f.Header().Del("Content-Length")
	f.ResponseWriter.WriteHeader(status)
}

func (f *outputFilter) Write(b []byte) (int, error) {
	for part := range bytes.Lines(b) {
		f.pending = append(f.pending, part...)
		if part[len(part)-1] != '\n' {
			break
		}
		if err := f.finish(); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// finish writes the pending line.
func (f *outputFilter) finish() error {
	line := f.pending
	f.pending = f.pending[:0]
	if len(line) == 0 || f.isCut {
		return nil
	}
	if filtered, ok := jsonWithoutOutput(line, f.Header().Get("Content-Type")); ok {
		line = filtered
	} else {
		line, _, f.isCut = bytes.Cut(line, []byte(core.OutputMark))
	}
	_, err := f.ResponseWriter.Write(line)
	return err
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (f *outputFilter) Unwrap() http.ResponseWriter { return f.ResponseWriter }

// jsonWithoutOutput filters a line that holds JSON, either alone or as an event's data. ok is false for other lines.
func jsonWithoutOutput(line []byte, contentType string) (filtered []byte, ok bool) {
	text := bytes.TrimPrefix(line, []byte("data: "))
	isTyped := len(text) < len(line) || strings.Contains(contentType, "json")
	if !isTyped || !json.Valid(text) {
		return nil, false
	}
	var v any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber() // a float64 would round large integers
	if err := d.Decode(&v); err != nil {
		panic(err) // the text is valid
	}
	var b bytes.Buffer
	b.Write(line[:len(line)-len(text)])
	if err := writeJSON(&b, withoutOutput(v)); err != nil {
		panic(err) // v came from JSON
	}
	return b.Bytes(), true
}

// withoutOutput removes all forms of output that [core.OutputMark] describes from a decoded JSON value. It changes
// arrays and objects in place.
func withoutOutput(v any) any {
	switch v := v.(type) {
	case string:
		text, _, _ := strings.Cut(v, core.OutputMark)
		text, _, _ = strings.Cut(text, "\n")
		return text
	case []any:
		for i := range v {
			v[i] = withoutOutput(v[i])
		}
	case map[string]any:
		switch v["output"].(type) {
		case []any:
			v["output"] = []any{}
			v["no_output"] = outputHidden
		case string:
			v["output"] = ""
		}
		if v["quoted"] == true {
			delete(v, "details")
		}
		for name := range v {
			v[name] = withoutOutput(v[name])
		}
	}
	return v
}
