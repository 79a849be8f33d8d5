package admin

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
)

//go:embed ui
var uiFiles embed.FS

const textHTML = "text/html; charset=utf-8"

// uiHandler serves the web page as one file, with a Content Security Policy that allows only the
// page's own style and script.
func uiHandler() http.HandlerFunc {
	style := joinUI("page.css")
	script := joinUI("text.js", "session.js", "picture.js", "panels.js", "problems.js", "overview.js", "groups.js", "tenants.js", "service.js", "dialogs.js", "main.js")
	script = regexp.MustCompile(`(?m)^ *(//.*\n)?`).ReplaceAllString(script, "") // browsers need neither indentation nor lines of comments
	html := strings.NewReplacer("/* style */", style, "/* script */", script).Replace(joinUI("page.html"))
	policy := "default-src 'none'; script-src " + hashSource(script) + "; style-src " + hashSource(style) +
		"; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'" +
		"; require-trusted-types-for 'script'; trusted-types 'none'"
	return func(w http.ResponseWriter, _ *http.Request) {
		h := w.Header()
		h.Set("Content-Type", textHTML)
		h.Set("Content-Length", strconv.Itoa(len(html)))
		h.Set("Content-Security-Policy", policy)
		io.WriteString(w, html)
	}
}

func joinUI(names ...string) string {
	var b strings.Builder
	for _, name := range names {
		data, err := uiFiles.ReadFile("ui/" + name)
		if err != nil {
			panic(err) // the files are embedded
		}
		b.Write(data)
	}
	// Browsers normalize line endings before hashing, and a checkout may use CRLF.
	return strings.ReplaceAll(b.String(), "\r\n", "\n")
}

func hashSource(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}
