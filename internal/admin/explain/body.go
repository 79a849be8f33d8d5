package explain

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// A request body is not sent to the balancer: it is too large for the API, and may be confidential.
// Instead a first explanation lists the parts that it needs, ScanBody finds them, and a second
// request passes them as given parts.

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

// ScanBody searches body for the BodyParts of an explanation, as the data path does. It returns them
// as values for Request.Given, and a note on each part that is missing.
func ScanBody(body io.Reader, parts []string) (given, notes []string, err error) {
	var ops []core.KeyOp
	for _, part := range parts {
		op := core.KeyOp{From: core.FromConversation}
		if path, ok := strings.CutPrefix(part, "json:"); ok {
			op = core.KeyOp{From: core.FromJSON, Name: path}
		}
		ops = append(ops, op)
	}
	text, err := io.ReadAll(io.LimitReader(body, route.MaxBodyScan))
	if err != nil {
		return nil, nil, err
	}
	var scan route.BodyScan
	scan.Reset(&core.Route{Keys: []core.KeyProgram{{Ops: ops}}})
	scan.Write(text)
	searched := "the body"
	if len(text) == route.MaxBodyScan {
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
	return given, notes, nil
}
