package admin

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

func TestOpenTokenCreatesTheTokenOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "admin.token")
	made, created, err := OpenToken(path)
	if err != nil || !created {
		t.Fatalf("first OpenToken: created %t, error %v; want a new token", created, err)
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("Stat of the token file = %v, %v; want mode 0600", info, err)
	}
	text, err := os.ReadFile(path)
	if err != nil || !regexp.MustCompile(`^[0-9A-Za-z_-]{43}\n$`).Match(text) {
		t.Errorf("the token file has %q (error %v), want one line of 43 base64url characters", text, err)
	}
	again, created, err := OpenToken(path)
	if err != nil || created || again != made {
		t.Errorf("second OpenToken: created %t, same token %t, error %v; want the existing token", created, again == made, err)
	}
	if !made.matches(strings.TrimSpace(string(text))) || made.matches("") || made.matches(string(text)) || (Token{}).matches("") {
		t.Error("matches must accept only the file's trimmed text, and the zero Token must reject the empty string")
	}
	other, _, err := OpenToken(filepath.Join(t.TempDir(), "admin.token"))
	if err != nil || other == made {
		t.Errorf("OpenToken in another directory: same token %t, error %v; want a different token", other == made, err)
	}
}

func TestConcurrentStartsAgreeOnOneToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "admin.token")
	var tokens [8]Token
	var makers [8]bool
	var errs [8]error
	var all sync.WaitGroup
	for i := range tokens {
		all.Go(func() { tokens[i], makers[i], errs[i] = OpenToken(path) })
	}
	all.Wait()
	made := 0
	for i := range tokens {
		if errs[i] != nil || tokens[i] != tokens[0] {
			t.Errorf("concurrent OpenToken %d: same token as the first %t, error %v; want the same token", i, tokens[i] == tokens[0], errs[i])
		}
		if makers[i] {
			made++
		}
	}
	if made != 1 {
		t.Errorf("%d concurrent calls of OpenToken created the token, want 1", made)
	}
	if files, _ := filepath.Glob(path + "*"); len(files) != 1 {
		t.Errorf("files after OpenToken = %v, want only the token file", files)
	}
}

func TestTokenFileIsReadInAnyEncoding(t *testing.T) {
	for _, text := range []string{"\ufeff0123456789abcdef\n", "0123456789abcdef\r", "\xff\xfe" + strings.Join(strings.Split("0123456789abcdef\r\n", ""), "\x00") + "\x00"} {
		path := filepath.Join(t.TempDir(), "admin.token")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if token, created, err := OpenToken(path); err != nil || created || !token.matches("0123456789abcdef") {
			t.Errorf("OpenToken of a file with %q: created %t, error %v; want the token 0123456789abcdef", text, created, err)
		}
	}
}

func TestBadTokenFileErrorsSuggestAFix(t *testing.T) {
	dir := t.TempDir()
	for name, x := range map[string]struct {
		text string
		mode os.FileMode
		want string // empty if the file is valid
	}{
		"valid":      {"0123456789abcdef\n", 0o600, ""},
		"for-group":  {"0123456789abcdef", 0o640, ""},
		"read-only":  {"  0123456789abcdef  \r\n", 0o400, ""},
		"for-all":    {"0123456789abcdef\n", 0o644, "mode 0644); run chmod 600"},
		"writable":   {"0123456789abcdef\n", 0o620, "other users can read or change"},
		"executable": {"0123456789abcdef\n", 0o601, "other users can"},
		"empty":      {"", 0o600, "is empty; remove it"},
		"blank":      {" \n\n", 0o600, "is empty; remove it"},
		"short":      {"hunter2secret", 0o600, "could be guessed"},
		"two":        {"0123456789abcdef 0123456789abcdef", 0o600, "a single word"},
		"binary":     {"0123456789abcdef\x00\x01", 0o600, "NUL byte"},
		"long":       {strings.Repeat("x", maxToken+1), 0o600, "too many for a token"},
	} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(x.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, x.mode); err != nil {
			t.Fatal(err)
		}
		token, created, err := OpenToken(path)
		switch {
		case created:
			t.Errorf("%s: OpenToken replaced the existing file", name)
		case x.want == "" && (err != nil || !token.matches(strings.TrimSpace(x.text))):
			t.Errorf("%s: OpenToken did not return the file's token; error: %v", name, err)
		case x.want != "" && (err == nil || !strings.Contains(err.Error(), x.want) || !strings.Contains(err.Error(), path) || token != Token{}):
			t.Errorf("%s: OpenToken = %v, want no token, and an error with the path and %q", name, err, x.want)
		}
		if err != nil && (strings.Contains(err.Error(), "0123456789abcdef") || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: the error shows the token: %v", name, err)
		}
	}
	if _, _, err := OpenToken(dir); err == nil || !strings.Contains(err.Error(), "is not a file") {
		t.Errorf("OpenToken of a directory = %v, want an error with \"is not a file\"", err)
	}
	if _, _, err := OpenToken(filepath.Join(dir, "none", "token")); err == nil || !strings.Contains(err.Error(), "create the admin token") {
		t.Errorf("OpenToken in a missing directory = %v, want an error with \"create the admin token\"", err)
	}
}

func TestBearerParsingFollowsRFC(t *testing.T) {
	for field, want := range map[string]string{"Bearer x": "x", "bearer  x ": "x", "Basic x": "", "Bearer": "", "x": "", "": ""} {
		r := &http.Request{Header: http.Header{"Authorization": {field}}}
		if got := bearer(r); got != want {
			t.Errorf("bearer with Authorization %q = %q, want %q", field, got, want)
		}
	}
}

// The test sends the token to every route, and then searches all responses, logs, metrics and events for it.
func TestTokenNeverLeaks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "admin.token")
	token, _, err := OpenToken(path)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.TrimSpace(string(raw))
	f := new(fake)
	o := f.options()
	o.Token = func() Token { return token }
	s := New(o)
	o.Log.Info("started", "token", token, "options", &o)
	var all strings.Builder
	in := connInfo{token: true}
	for op, x := range good {
		method, _, _ := strings.Cut(op, " ")
		for _, authorization := range []string{"Bearer " + text, "Bearer x" + text, "Basic " + text, text} {
			for _, fields := range [][]string{nil, {"Origin", "http://evil.example"}, {"Content-Type", "text/plain"}, {"If-Match", "x"}} {
				for _, with := range []string{"", "?x;y", "?unknown=1"} {
					w := callBy(s, in, method, x.target+with, x.body, append([]string{"Authorization", authorization}, fields...)...)
					for name, values := range w.Header() {
						all.WriteString(name + strings.Join(values, ","))
					}
					all.WriteString(w.Body.String())
				}
			}
		}
	}
	all.WriteString(callBy(s, in, "GET", "/metrics", "", "Authorization", "Bearer "+text).Body.String())
	all.WriteString(callBy(s, in, "GET", "/api/v1/events?follow=false", "", "Authorization", "Bearer "+text).Body.String())
	all.WriteString(f.log.String())
	if all.Len() < 100_000 || !strings.Contains(all.String(), "wrong token") {
		t.Errorf("collected %d bytes of output, want at least 100000, including \"wrong token\"", all.Len())
	}
	if strings.Contains(all.String(), text) {
		t.Error("the token appears in a response, the log, the metrics or the events")
	}
}
