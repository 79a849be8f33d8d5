package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"roost/internal/admin/api"
	"roost/internal/core"
)

const problemType = "application/problem+json"

// maxMistakes limits the errors listed for one body. 64 KiB can hold ten thousand unknown fields.
const maxMistakes = 20

// failure is an api.Problem that implements error. Handlers return it, and all other errors are
// converted to it. Its problem type is about:blank (RFC 9457, 4.2.1); the code identifies the
// problem.
type failure struct{ api.Problem }

func (f *failure) Error() string             { return f.Detail }
func (f *failure) GetStatus() int            { return f.Status }    // for huma
func (f *failure) ContentType(string) string { return problemType } // for huma

func refuse(status int, code, format string, args ...any) *failure {
	return &failure{api.Problem{Title: http.StatusText(status), Status: status, Code: code, Detail: fmt.Sprintf(format, args...)}}
}

// write sends the problem as the response.
func (f *failure) write(w http.ResponseWriter) {
	body := f.json()
	w.Header().Set("Content-Type", problemType)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(f.Status)
	w.Write(body) // fails only if the client has disconnected
}

func (f *failure) json() []byte {
	var b bytes.Buffer
	if err := writeJSON(&b, f); err != nil {
		panic(err) // strings and numbers always marshal
	}
	return b.Bytes()
}

// statuses maps ChangeError codes to HTTP statuses. It is read-only.
var statuses = map[string]int{
	core.CodeNoPool: http.StatusNotFound, core.CodeNoNode: http.StatusNotFound, core.CodeNoPin: http.StatusNotFound, core.CodeNoService: http.StatusNotFound,
	core.CodeNoMember: http.StatusNotFound, core.CodeMemberReachable: http.StatusConflict,
	core.CodeListedElsewhere: http.StatusConflict, core.CodeLastNode: http.StatusConflict, core.CodeNodeExists: http.StatusConflict,
	core.CodeRevisionChanged:  http.StatusPreconditionFailed,
	core.CodeBadChange:        http.StatusUnprocessableEntity,
	core.CodeStoreUnavailable: http.StatusServiceUnavailable, core.CodeShuttingDown: http.StatusServiceUnavailable,
}

// failed converts the error of an Options function to a failure. Errors other than a known
// ChangeError or a context error get the given status and code.
func failed(err error, status int, code string) error {
	var c *core.ChangeError
	switch {
	case errors.As(err, &c) && statuses[c.Code] != 0:
		return refuse(statuses[c.Code], c.Code, "%s", c.Text)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return refuse(http.StatusServiceUnavailable, api.CodeUnfinished,
			"the balancer shut down or timed out before the operation finished; check whether it took effect before you retry")
	}
	return refuse(status, code, "%s", err)
}

// transform converts huma's errors about parameters and bodies to failures.
// Replacing huma.NewError would do the same, but that is a package-level variable.
func transform(_ huma.Context, _ string, v any) (any, error) {
	m, ok := v.(*huma.ErrorModel)
	if !ok {
		return v, nil
	}
	code := api.CodeInvalid
	switch {
	case m.Status == http.StatusBadRequest:
		code = api.CodeBadBody
	case m.Status >= 500:
		code = api.CodeInternal
	}
	f := refuse(m.Status, code, "%s", m.Detail)
	for _, e := range m.Errors { // omit e.Value, which echoes the input
		f.Errors = append(f.Errors, core.Mistake{Path: e.Location, Code: code, Message: cmp.Or(e.Message, outOfRange)})
	}
	slices.SortFunc(f.Errors, func(a, b core.Mistake) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Message, b.Message))
	})
	more := ""
	if len(f.Errors) > maxMistakes {
		f.Errors = f.Errors[:maxMistakes]
		more = "; and more" // huma stops counting at some point
	}
	var lines []string
	for _, e := range f.Errors {
		lines = append(lines, e.Path+": "+e.Message)
	}
	if lines != nil {
		f.Detail = strings.Join(lines, "; ") + more
	}
	return f, nil
}

// outOfRange replaces the empty message that huma has for a number in a map that is too large for its type.
const outOfRange = "the number is out of range"

// writeJSON encodes v without HTML escaping, since the output is for scripts.
func writeJSON(b *bytes.Buffer, v any) error {
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}
