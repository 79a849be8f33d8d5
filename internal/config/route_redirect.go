package config

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// maxRedirectText is the maximum size of the text sent to each redirected client.
const maxRedirectText = 4096

// readRedirect declares the settings of redirect_to_node.
func (r *routeDraft) readRedirect(d *decoder, v value) {
	c := &core.Redirect{}
	if d.collect == nil && v.n.Kind != yaml.MappingNode {
		switch text, ok := d.text(v); {
		case !ok || text == off:
			return
		case text == "auto":
		case isHTTPURL(text) && !strings.Contains(text, "{"):
			d.fail(v, CodeValue, "write { ask: URL } to call it, or { text: URL } to send it", "a bare URL is ambiguous: it could be a callback or the text to send")
		case nearest(text, v.words) != "":
			d.fail(v, CodeUnknown, didYouMean(text, v.words), "%s would be sent to clients as literal text", quoted(text))
		default:
			c.Text = d.redirectText(v)
		}
		r.rt.Redirect = c
		return
	}
	if v.written() && len(v.n.Content) == 2 && isNull(v.n.Content[1]) && strings.Contains(v.n.Content[0].Value, ".") {
		d.fail(v, CodeKind, `write "{`+clip(v.n.Content[0].Value)+`}"`, "YAML reads unquoted braces as a block of settings")
		return
	}
	var text, ask, timeout value
	d.section(v,
		setting{name: "text", kind: "text", read: func(v value) { c.Text = d.redirectText(v) },
			doc: "The text sent to the client, at most 4 KiB. `{node.name}`, `{node.host}`, `{node.port}`, `{node.address}`, `{key}` and `{balancer}` are replaced. Special characters in the key and the node's name are percent-encoded. Other braces stay, so the text may be JSON. A WebSocket gets it as one message before the close. Write it in double quotes if it has `\\n`. Without `text` and `ask`, clients are redirected as with `auto`."}.storeIn(&text),
		setting{name: "ask", kind: "URL", read: func(v value) { c.CallbackURL = d.callback(v) },
			doc: "Your own callback, which gets a POST for each client, possibly more than once. Its JSON has `when`, `protocol` (`tcp`, `websocket`, `mqtt3`, `mqtt5`, `mqtt3+websocket` or `mqtt5+websocket`), `pool`, `key`, `from`, `balancer`, `targets` (each with `name`, `host`, `port` and `address`) and `first_bytes`: the client's first KiB in base64, which may contain a password. With 200 the response body, at most 16 KiB, is sent to the client. 202 means that the node redirects the client itself within 10 s, and 204 closes the connection. After any other result, a moving client is closed, and a new one is proxied. The URL's credentials and query are never shown."}.storeIn(&ask),
		d.duration("timeout", "2s", time.Millisecond, time.Minute, &c.Timeout, "How long a call of `ask` may take. The default allows for one lost packet.").storeIn(&timeout),
		choice(d, "when", "move", []string{"move", "start"}, []bool{false, true}, &c.AtStart,
			"`move` redirects a client when its group moves. `start` redirects every new client at once, so that the balancer carries none of its traffic; a client that does not follow is then never served."),
		setting{name: "balancer", kind: "host:port", read: func(v value) { c.Balancer = d.balancerAddress(v) },
			doc: "Where clients reach the balancers, in case their node fails. The default is the address that the client connected to."},
	)
	if text.written() && ask.written() {
		d.fail(ask, CodeConflict, "leave one of them out", "clients get either the text or the callback's response")
	}
	if !ask.written() {
		if timeout.isExplicit() {
			d.fail(timeout, CodeConflict, "leave it out", "timeout applies only to ask")
		}
		timeout.clearEffective()
		c.Timeout = 0
	}
	r.rt.Redirect = c
}

func (d *decoder) balancerAddress(v value) string {
	text, ok := d.text(v)
	if !ok {
		return ""
	}
	a, _ := d.address(v, text, forDialling)
	if a.unix {
		d.fail(v, CodeValue, "write host:port", "clients cannot be sent to a unix socket")
	}
	v.setEffective(a.text)
	return a.text
}

var wordInBraces = regexp.MustCompile(`\{ *([\w.-]+) *\}`)

// redirectText reads the text sent to redirected clients. It rejects words in braces that look like
// misspelled placeholders.
func (d *decoder) redirectText(v value) string {
	text, ok := d.text(v)
	if !ok {
		return ""
	}
	if text == "" || len(text) > maxRedirectText {
		d.fail(v, CodeRange, "", "the text must have 1 to %d bytes, but has %d", maxRedirectText, len(text))
		return ""
	}
	known := []string{"node.name", "node.host", "node.port", "node.address", "key", "balancer"}
	for _, at := range wordInBraces.FindAllStringSubmatchIndex(text, -1) {
		whole := text[at[0]:at[1]]
		word := lowerASCII(text[at[2]:at[3]])
		meant := nearest(word, known)
		if slices.Contains(known, "node."+word) {
			meant = cmp.Or(meant, "node."+word)
		}
		switch {
		case whole == "{"+meant+"}":
		case meant != "":
			d.fail(v.atOffset(at[0]), CodeUnknown, "did you mean {"+meant+"}?", "%s is not a placeholder", clip(whole))
		case word == "node" || strings.HasPrefix(word, "node."):
			d.fail(v.atOffset(at[0]), CodeUnknown, "choose from {"+strings.Join(known, "}, {")+"}", "%s is not a placeholder", clip(whole))
		}
	}
	if strings.HasSuffix(text, `\n`) {
		d.warn(v, CodeValue, "write it in double quotes", "the text ends with a backslash and an n, not with a line end")
	}
	if v.effective != nil {
		v.effective.Style = yaml.DoubleQuotedStyle // makes line endings visible
	}
	return text
}

// checkRedirect checks that a route's redirect_to_node is compatible with its pool.
func (p *poolDraft) checkRedirect(d *decoder, r *routeDraft) {
	switch {
	case r.rt.Redirect == nil || r.broken || d.hasErrorIn(p.at):
	case p.conf.Intent.Policy.Owner == core.Shared:
		d.fail(r.redirect, CodeConflict, "write keeps: rooms in the pool", "the keys of pool %s have no owner to send clients to", p.conf.ID)
	case p.conf.Service != "":
		d.fail(r.redirect, CodeConflict, "leave it out", "clients reach the instances of service %s only through Roost", quoted(string(p.conf.Service)))
	case p.conf.KeepsData() && !r.rt.Redirect.AtStart:
		d.fail(r.redirect, CodeConflict, "write when: start, or leave it out", "no client will be redirected: the keys of pool %s never move", p.conf.ID)
	case p.conf.Settings.Moves.Rate == 0 && !r.rt.Redirect.AtStart:
		d.fail(r.redirect, CodeConflict, "write when: start, or let groups move", "no client will be redirected: pool %s has moves: off", p.conf.ID)
	}
}
