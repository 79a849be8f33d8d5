package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"roost/internal/admin/api"
)

// readBody buffers the whole request body, so that handlers never see network errors. It returns
// nil on success.
func readBody(w http.ResponseWriter, r *http.Request, wanted bool) *failure {
	if r.ContentLength > api.MaxBody {
		return refuse(http.StatusRequestEntityTooLarge, api.CodeTooLarge, "the body has %d bytes; the limit is %d", r.ContentLength, api.MaxBody)
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, api.MaxBody))
	var long *http.MaxBytesError
	var slow net.Error
	switch {
	case errors.As(err, &long):
		return refuse(http.StatusRequestEntityTooLarge, api.CodeTooLarge, "the body exceeds the limit of %d bytes", api.MaxBody)
	case errors.As(err, &slow) && slow.Timeout():
		return refuse(http.StatusRequestTimeout, api.CodeBadRequest, "the body did not arrive within %v", readTimeout)
	case err != nil:
		return refuse(http.StatusBadRequest, api.CodeBadRequest, "the body cannot be read: %v", err)
	case len(body) > 0 && !wanted:
		return refuse(http.StatusBadRequest, api.CodeBadBody, "%s %s takes no body", r.Method, r.URL.Path)
	case len(body) > 0 && !isJSON(r.Header):
		return refuse(http.StatusUnsupportedMediaType, api.CodeMediaType,
			"the body must be JSON: send Content-Type: application/json, not %q", strings.Join(r.Header.Values("Content-Type"), ", "))
	case !utf8.Valid(body): // encoding/json would substitute U+FFFD, which changes keys
		return refuse(http.StatusBadRequest, api.CodeBadBody, "the body is not valid UTF-8, which JSON requires (RFC 8259, 8.1)")
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return nil
}

// isJSON reports whether h declares a JSON body. Browsers send that content type cross-origin only
// after a CORS preflight, which this server never approves.
func isJSON(h http.Header) bool {
	fields := h.Values("Content-Type")
	if len(fields) != 1 {
		return false
	}
	kind, params, err := mime.ParseMediaType(fields[0])
	charset, given := params["charset"]
	return err == nil && kind == jsonType && (!given || strings.EqualFold(charset, "utf-8"))
}

// jsonFormat returns the JSON codec for huma.
func jsonFormat() huma.Format {
	return huma.Format{
		Marshal: func(w io.Writer, v any) error {
			var b bytes.Buffer
			if err := writeJSON(&b, v); err != nil {
				return err
			}
			w.Write(b.Bytes()) // fails only if the client has disconnected
			return nil
		},
		Unmarshal: readJSON,
	}
}

// readJSON is a stricter json.Unmarshal. It rejects duplicate names and names in the wrong case,
// because parsers may interpret them differently (RFC 8259, 4). huma calls it twice per body: first
// with an any, for validation, and then with the target type.
func readJSON(text []byte, v any) error {
	if _, first := v.(*any); first {
		if err := checkNames(text); err != nil {
			return err
		}
	} else if err := checkCase(text, reflect.TypeOf(v)); err != nil {
		return err
	}
	err := json.Unmarshal(text, v)
	var kind *json.UnmarshalTypeError
	if errors.As(err, &kind) { // reword the error to hide Go type names
		return errors.New(strings.TrimPrefix(kind.Field+": "+kind.Value+" has the wrong type or is out of range", ": "))
	}
	return err
}

// checkNames rejects objects with duplicate names.
func checkNames(text []byte) error {
	type object struct {
		names map[string]bool // nil for an array
		value bool            // the next token is a value, not a name
	}
	var open []object
	d := json.NewDecoder(bytes.NewReader(text))
	for {
		token, err := d.Token()
		if err != nil {
			return nil // EOF, or an error that json.Unmarshal describes better
		}
		in := len(open) - 1
		name, isString := token.(string)
		switch {
		case in >= 0 && open[in].names != nil && !open[in].value && isString:
			if open[in].names[name] {
				return fmt.Errorf("duplicate property %q in an object", name)
			}
			open[in].names[name] = true
			open[in].value = true
			continue
		case in >= 0:
			open[in].value = false
		}
		switch token {
		case json.Delim('{'):
			open = append(open, object{names: map[string]bool{}})
		case json.Delim('['):
			open = append(open, object{})
		case json.Delim('}'), json.Delim(']'):
			open = open[:len(open)-1]
		}
	}
}

// checkCase rejects names that do not match a field of t exactly, since encoding/json ignores case.
// It checks only the top level, because request bodies are flat.
func checkCase(text []byte, t reflect.Type) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	var names map[string]json.RawMessage
	if t.Kind() != reflect.Struct || json.Unmarshal(text, &names) != nil {
		return nil
	}
	known := map[string]bool{}
	for i := range t.NumField() {
		name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		known[name] = true
	}
	for name := range names {
		if !known[name] {
			return fmt.Errorf("unexpected property %q; case matters", name)
		}
	}
	return nil
}

// emptyLists replaces nil slices with empty ones, so that scripts can iterate over them without
// checking for null. v must point to a value that an Options function created for this response,
// because it is modified in place.
func emptyLists(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			emptyLists(v.Elem())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			t := v.Type().Field(i)
			f := v.Field(i)
			left := f.IsZero() && strings.Contains(t.Tag.Get("json"), ",omitempty")
			if t.IsExported() && !left {
				emptyLists(f)
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return // byte slices are not JSON arrays
		}
		if v.IsNil() && v.CanSet() {
			v.Set(reflect.MakeSlice(v.Type(), 0, 0))
		}
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.String; i++ {
			emptyLists(v.Index(i))
		}
	}
}
