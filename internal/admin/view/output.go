package view

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// quotedOutput matches a program's output in JSON, up to the end of its string.
var quotedOutput = regexp.MustCompile(regexp.QuoteMeta(core.OutputMark) + `(?:[^"\\]|\\.)*`)

// withoutOutput returns a copy of v without the output that its texts quote from programs. A failure reaches
// headlines, problems, nodes, items and events, so all texts are searched.
func withoutOutput(v *api.View) (*api.View, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("encode the view: %w", err)
	}
	if !bytes.Contains(text, []byte(core.OutputMark)) {
		return v, nil
	}
	hidden := new(api.View)
	if err := json.Unmarshal(quotedOutput.ReplaceAll(text, nil), hidden); err != nil {
		return nil, fmt.Errorf("decode the view: %w", err)
	}
	return hidden, nil
}
