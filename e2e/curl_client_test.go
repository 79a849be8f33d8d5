package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// curlResult is the result of one run of curl.
type curlResult struct {
	version string // HTTP version of the response: 1.1 or 2
	status  string
	sent    string // bytes of the request's body
	head    string // all heads and trailers, lower case
	body    string
	verbose string
	code    int // exit code
}

// curl runs curl -v with args.
func curl(t *testing.T, args ...string) curlResult {
	t.Helper()
	dir := t.TempDir()
	head := filepath.Join(dir, "head")
	body := filepath.Join(dir, "body")
	out, errs, code := command(t, time.Minute, dir, program(t, "curl"), append([]string{"-sSv", "--noproxy", "*", "-D", head, "-o", body,
		"-w", "%{http_version} %{response_code} %{size_upload}"}, args...)...)
	c := curlResult{verbose: errs, code: code}
	fmt.Sscan(out, &c.version, &c.status, &c.sent)
	text, _ := os.ReadFile(head)
	c.head = strings.ToLower(string(text))
	text, _ = os.ReadFile(body) // curl creates no file for an empty body
	c.body = string(text)
	return c
}

// seen decodes the node's description of the request.
func (c *curlResult) seen(t *testing.T) (s seen) {
	t.Helper()
	if err := json.Unmarshal([]byte(c.body), &s); c.code != 0 || c.status != "200" || err != nil {
		t.Fatalf("curl: exit code %d, status %s, decoding error %v; want 0, 200 and valid JSON\n%s\n%s", c.code, c.status, err, c.body, c.verbose)
	}
	return s
}
