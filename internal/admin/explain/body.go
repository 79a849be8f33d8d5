package explain

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// A request body is not sent to the balancer: it is too large for the API, and may be confidential.
// Instead an explanation lists the members and key parts that it needs, and the next request has them.

// maxBodyRead ends the reading of an endless body.
const maxBodyRead = 16 << 30

// ReadBody returns as much of body as WithBody needs, and its whole length.
func ReadBody(body io.Reader) (text []byte, length int64, err error) {
	text, err = io.ReadAll(io.LimitReader(body, route.MaxBodyScan+1))
	if len(text) > route.MaxBodyScan {
		length, err = io.Copy(io.Discard, io.LimitReader(body, maxBodyRead))
	}
	return text, length + int64(len(text)), err
}

// WithBody explains a request with the results of ReadBody, in up to three calls of explain.
func WithBody(explain func(api.Request) (*api.Explanation, error), q api.Request, text []byte, length int64) (*api.Explanation, error) {
	q.Fields = withLength(q.Fields, length)
	first := q
	first.Given = nil // these belong to a route that is not known yet
	a, err := explain(first)
	if err != nil {
		return nil, err
	}
	q.Body = scanMembers(text, a.BodyMembers)
	if a, err = explain(q); err != nil || len(a.BodyParts) == 0 {
		return a, err
	}
	given, notes := scanParts(text, a.BodyParts)
	q.Given = slices.Concat(q.Given, given)
	if a, err = explain(q); err == nil {
		a.Notes = append(notes, a.Notes...)
	}
	return a, err
}

const conversationPart = "conversation"

// bodyParts returns the sources that rt reads from a body, or nil if the key does not depend on it.
func bodyParts(rt *core.Route, r *core.Request, now int64) (parts []string) {
	if !route.NeedsMoreBody(rt, r, nil, nil, now) {
		return nil
	}
	for _, k := range rt.Keys {
		for _, op := range k.Ops {
			part := conversationPart
			if op.From == core.FromJSON {
				part = "json:" + op.Name
			} else if op.From != core.FromConversation {
				continue
			}
			if !slices.Contains(parts, part) {
				parts = append(parts, part)
			}
		}
	}
	return parts
}

// scanParts searches text for the BodyParts of an explanation, as the data path does. It returns them
// as values for Request.Given, and a note on each part that is missing.
func scanParts(text []byte, parts []string) (given, notes []string) {
	var ops []core.KeyOp
	for _, part := range parts {
		op := core.KeyOp{From: core.FromConversation}
		if path, ok := strings.CutPrefix(part, "json:"); ok {
			op = core.KeyOp{From: core.FromJSON, Name: path}
		}
		ops = append(ops, op)
	}
	var scan route.BodyScan
	scan.Reset(&core.Route{Keys: []core.KeyProgram{{Ops: ops}}})
	scan.Write(text)
	searched := "the body"
	if len(text) >= route.MaxBodyScan {
		searched = fmt.Sprintf("the first %d MiB of the body", route.MaxBodyScan>>20)
	}
	for i, part := range parts {
		value := scan.Value(&ops[i])
		given = append(given, part+"="+string(value))
		switch {
		case value != nil:
		case part == conversationPart:
			notes = append(notes, "no user message was found in "+searched)
		default:
			notes = append(notes, fmt.Sprintf("%s was not found in %s", part, searched))
		}
	}
	return given, notes
}
