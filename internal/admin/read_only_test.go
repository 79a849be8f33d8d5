package admin

import (
	"net/http/httptest"
	"slices"
	"testing"

	"roost/internal/core"
)

func TestOutputFilterRemovesOutputWhereverWritesAreSplit(t *testing.T) {
	const failure = "exited" + core.OutputMark + "hunter2"
	const hidden = `{"no_output":"` + outputHidden + `","output":[]}`
	for response, want := range map[string]string{
		`{"a":[{"b":"` + failure + ` \" \\ x"}],"c":"kept"}` + "\n":        `{"a":[{"b":"exited"}],"c":"kept"}` + "\n",
		`{"detail":"exit status 1\nhunter2"}`:                              `{"detail":"exit status 1"}` + "\n",
		`{"output":["hunter2"]}` + "\n":                                    hidden + "\n",
		`{"output":"hunter2"}` + "\n":                                      `{"output":""}` + "\n",
		`{"details":["hunter2"],"quoted":true}` + "\n":                     `{"quoted":true}` + "\n",
		`{"details":["<kept>"],"id":18446744073709551615}` + "\n":          `{"details":["<kept>"],"id":18446744073709551615}` + "\n",
		"event: change\ndata: {\"set\":{\"output\":[\"hunter2\"]}}\n\n:\n": "event: change\ndata: {\"set\":" + hidden + "}\n\n:\n",
		"not ready: " + failure + "\nhunter2\n":                            "not ready: exited",
		"<p>\n  1\n[ 2 ]\n</p>":                                            "<p>\n  1\n[ 2 ]\n</p>",
	} {
		for size := 1; size <= len(response); size++ {
			got := httptest.NewRecorder()
			if response[0] == '{' {
				got.Header().Set("Content-Type", problemType)
			}
			f := &outputFilter{ResponseWriter: got}
			for part := range slices.Chunk([]byte(response), size) {
				f.Write(part)
			}
			f.finish()
			if got.Body.String() != want {
				t.Errorf("%q in writes of %d bytes = %q, want %q", response, size, got.Body, want)
				break
			}
		}
	}
}
