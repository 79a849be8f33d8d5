package config

// This file reads the settings by which a route restricts, answers or rewrites requests.

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/textfile"
	"roost/internal/traffic/route"
)

// maxContent limits a file that is sent to clients. Each response has a copy until it is written.
const maxContent = 1 << 20

func (r *routeDraft) allow(d *decoder) setting {
	return d.someNetworks("allow", &r.rt.Allow, "leave the setting out for all clients, or write respond: 403 for none",
		"The clients that may use the route. All others get a 403, or are disconnected with `protocol: tcp`; they do not go on to a later route. This also holds for other spellings of the route's paths, such as `//admin` and `/ADMIN`, for a final extension such as `/admin.json`, and for the paths below them. Behind a proxy, set the listener's `trusted_proxies`: if another peer names a public client in a forwarding header, the list must have both addresses. Clients without an address, as on a unix socket, are refused. The default is all clients.")
}

func (r *routeDraft) readRewrite(d *decoder, v value, pathOK bool) {
	r.rt.Rewrite = r.target(d, v, pathOK, route.ParseRewrite)
	if r.rt.Rewrite != nil {
		d.advise(v, CodeValue, rewriteAdvice(typedText(v), &r.rt.Match))
	}
}

func (r *routeDraft) target(d *decoder, v value, pathOK bool, parse func(string, *core.Match) (*core.Template, error)) *core.Template {
	text, ok := d.text(v)
	if !ok || !d.checkLookalikes(v, text) {
		return nil
	}
	text = strings.Trim(text, spaces)
	t, err := parse(text, &r.rt.Match)
	if err != nil {
		d.failTemplate(v, text, err, CodeValue, pathOK, targetErrorHint)
		return nil
	}
	d.advise(v, CodeValue, targetAdvice(typedText(v), route.Captures(r.rt.Match.Paths)))
	return t
}

// beginReply marks the route as one without a pool. It reports false if the setting is omitted or
// conflicts with an earlier one.
func (r *routeDraft) beginReply(d *decoder, v value, name string) bool {
	switch {
	case d.collect != nil:
		return true
	case r.answer != "":
		d.fail(v, CodeConflict, "keep one of them", "a route cannot have both %s and %s", r.answer, name)
		return false
	}
	r.answer = name
	if isNull(v.n) {
		d.wrongKind(v)
	}
	return !isNull(v.n)
}

func (r *routeDraft) readLocation(d *decoder, v value, pathOK bool) {
	if !r.beginReply(d, v, "redirect") {
		return
	}
	to := v
	status := uint16(307)
	if d.collect != nil || v.n.Kind != yaml.ScalarNode {
		to = value{}
		d.section(v,
			setting{name: "to", kind: "a path or a URL", required: true, read: func(v value) { to = v },
				doc: "The destination, written as it would be without the block."},
			choice(d, "status", "307", []string{"301", "302", "303", "307", "308"}, []uint16{301, 302, 303, 307, 308}, &status,
				"The status of the redirect. The default keeps the method, and browsers do not remember it, so a mistake can be undone. 301 and 308 are permanent."))
	}
	if to.written() {
		r.rt.Reply = &core.Reply{Status: status, Location: r.target(d, to, pathOK, route.ParseLocation)}
	}
}

func (r *routeDraft) readRespond(d *decoder, v value) {
	if !r.beginReply(d, v, "respond") {
		return
	}
	var code int
	var text, file value
	status := d.count("status", "200", 200, 599, &code, "The status of the response.")
	if d.collect == nil && v.n.Kind == yaml.ScalarNode {
		if t := strings.Trim(v.n.Value, spaces); t != "" && t[0] != '$' && strings.Trim(t, "0123456789") != "" {
			d.fail(v, CodeValue, "write a number, or a block such as { status: 200, text: ok }", "%s is not a status", quoted(t))
			return
		}
		status.reader()(v)
	} else {
		d.section(v, status,
			setting{name: "text", kind: "text", read: func(v value) { text = v },
				doc: "The body. It is sent as JSON if it is a JSON object or array, and otherwise as plain text. `response_headers` can set another `Content-Type`."},
			setting{name: "file", kind: "file", read: func(v value) { file = v },
				doc: "A file with the body, of at most 1 MiB. Its extension selects the `Content-Type`. It is read again on a reload."})
	}
	reply := &core.Reply{Status: uint16(code)}
	switch {
	case d.collect != nil:
		return
	case text.written() && file.written():
		d.fail(file, CodeConflict, "keep one of them", "a response cannot have both text and file")
	case text.written():
		reply.Body, _ = d.text(text)
		reply.Type = mediaType("", reply.Body)
		d.advise(text, CodeValue, bodyAdvice(typedText(text)))
	case file.written():
		content := d.content(file)
		reply.Body = content.body
		reply.Type = content.mediaType
	}
	switch {
	case reply.Body != "" && (code == 204 || code == 205 || code == 304):
		d.fail(v, CodeConflict, "", "a response with status %d has no body", code)
	case slices.Contains([]int{301, 302, 303, 307, 308}, code):
		d.fail(v, CodeValue, "write redirect: { to: URL, status: ... }", "a response with status %d needs a destination", code)
	case code == 444 && reply.Body == "":
		d.warn(v, CodeValue, "write 403 or 404", "444 is sent as a status, and does not close the connection as in nginx")
	}
	r.rt.Reply = reply
}

// page is like content, for a page of text whose placeholders are filled in.
func (d *decoder) page(v value) fileContent {
	page := d.content(v)
	if _, err := textfile.Decode([]byte(page.body)); err != nil {
		d.fail(v, CodeFile, "", "the page cannot be used: %v", err)
	}
	return page
}

// fileContent is a file that is sent to clients.
type fileContent struct{ body, mediaType string }

// content reads a file that is sent to clients, once for all settings that name it. The result is part
// of the configuration's digest, so a change of the file alone is a new configuration. It is empty
// after an error.
func (d *decoder) content(v value) fileContent {
	name := d.fileName(v)
	if known, ok := d.contents[name]; ok || name == "" {
		return known
	}
	data, err := d.read(name)
	if err != nil {
		d.fail(v, CodeFile, "", "the file cannot be read: %v", err)
		return fileContent{}
	}
	if len(data) > maxContent {
		d.fail(v, CodeTooLarge, "serve it from a pool", "%s is larger than %d MiB", name, maxContent>>20)
		return fileContent{}
	}
	d.files = append(d.files, name)
	d.digest.Write([]byte{0})
	d.digest.Write(data)
	body := string(textfile.Convert(data)) // the Content-Type announces UTF-8, and JSON parsers reject a byte order mark
	return cached(&d.contents, name, func(string) fileContent { return fileContent{body, mediaType(name, body)} })
}

// mediaType returns the Content-Type for a body. It does not use the system's table, which differs
// between machines. name is "" for a body without a file. An empty body has no type.
func mediaType(name, body string) string {
	if body == "" {
		return ""
	}
	switch lowerASCII(filepath.Ext(name)) {
	case ".html", ".htm":
		return "text/html; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".js", ".mjs":
		return "text/javascript; charset=utf-8"
	case ".txt":
		return "text/plain; charset=utf-8"
	case ".json":
		return "application/json"
	case ".webmanifest":
		return "application/manifest+json"
	case ".xml":
		return "application/xml"
	case ".svg":
		return "image/svg+xml"
	case ".png":
		return "image/png"
	case ".jpg", ".jpeg":
		return "image/jpeg"
	case ".gif":
		return "image/gif"
	case ".webp":
		return "image/webp"
	case ".ico":
		return "image/x-icon"
	case ".pdf":
		return "application/pdf"
	}
	switch start := strings.TrimLeft(body, spaces); {
	case (strings.HasPrefix(start, "{") || strings.HasPrefix(start, "[")) && json.Valid([]byte(body)):
		return "application/json"
	case utf8.ValidString(body):
		return "text/plain; charset=utf-8"
	}
	return "application/octet-stream"
}

// deriveFromRoutes sets the listener settings that summarize its routes.
func deriveFromRoutes(l *core.Listener) {
	s := &l.Settings
	s.Restricted = slices.ContainsFunc(l.Routes, route.Restricts)
	s.Inputs = route.IndexInputs(l.Routes)
	route.MarkRewrites(l.Routes)
	route.MarkPathFields(l.Routes, l.Routes)
	s.RequestIDs = strings.Contains(s.ErrorPage, "{request_id}") || route.UsesSource(&s.Headers, core.FromRequestID) ||
		slices.ContainsFunc(l.Routes, func(r *core.Route) bool { return route.UsesSource(&r.Headers, core.FromRequestID) })
}
