package admin

import (
	"fmt"
	"html"
	"net/http"
	"strings"
)

// isBrowserVisit reports whether r is a browser's request for a page. Errors of the API are always
// JSON, because some HTTP libraries accept HTML by default.
func isBrowserVisit(r *http.Request) bool {
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	return isRead && !strings.HasPrefix(r.URL.Path, "/api/") && strings.Contains(r.Header.Get("Accept"), "text/html")
}

// rejectionPage takes the status, its text and the detail of a failure.
const rejectionPage = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Roost</title>
<h1>This is Roost's admin address</h1>
<p>For the live view, run <code>roost web</code> on the balancer's machine, and open the link that it prints.</p>
<p>Your application has another address. <code>roost status</code> lists the listeners.</p>
<hr>
<p><small>%d %s: %s</small></p>
</html>
`

// writePage sends the problem as a page that leads to the live view. The page contains nothing
// about the balancer that the JSON form lacks.
func (f *failure) writePage(w http.ResponseWriter) {
	w.Header().Set("Content-Type", textHTML)
	w.WriteHeader(f.Status)
	fmt.Fprintf(w, rejectionPage, f.Status, f.Title, html.EscapeString(f.Detail))
}
