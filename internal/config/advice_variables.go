package config

// This file recognizes the variables of nginx, Caddy and HAProxy, and names Roost's equivalents.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"roost/internal/traffic/route"
)

// foreignVariable matches $name, $1, HAProxy's %[fetch] and %ci, and a field in a Go template. It is
// read-only.
var foreignVariable = regexp.MustCompile(`\$[A-Za-z_]\w*|\$[1-9]\b|%\[[^\]]*\]|^%ci$|\{\{ *\.[\w.]+ *\}\}`)

// bareVariable returns the name of another proxy's variable without its punctuation.
func bareVariable(name string) string {
	return strings.TrimPrefix(strings.Trim(name, "$%[]{} ."), "http.request.")
}

// sourceCaveat returns a clause on how the result of equivalentSource differs from the original, or "".
func sourceCaveat(name string) string {
	if strings.HasPrefix(name, "cookie ") { // Caddy and HAProxy issue this cookie themselves
		return ", and on_missing_key: set_cookie unless the nodes set that cookie"
	}
	switch lowerASCII(bareVariable(name)) {
	case "uri", "document_uri", "uri.path":
		if equivalentSource(name) == "path" {
			return ", which is not decoded and has no query; url includes the query"
		}
	case "remote":
		return ", which has no port"
	case "ip_hash":
		return ", which is the whole address; nginx hashes only the first three bytes of IPv4"
	case "http_host", "hostport", "hdr(host)", "req.hdr(host)":
		return ", which has no port; without a rule, nodes get the client's Host header with its port"
	case "server_name":
		return ", which is the requested host, not the first name of the site"
	case "proxy_add_x_forwarded_for":
		return " for the client alone; without a rule, Roost appends to the X-Forwarded-For of trusted_proxies"
	case "realip_remote_addr":
		return ", which behind trusted_proxies is the client's address, not the proxy's"
	case "ssl_client_s_dn":
		return ", which is only the common name of the subject"
	}
	return ""
}

// equivalentSource returns Roost's name for a part of a request that another proxy calls name, or "".
func equivalentSource(name string) string {
	if name == "{uri}" || name == "{http.request.uri}" { // Caddy's has the query; those of nginx and HAProxy do not
		return "url"
	}
	name = bareVariable(name)
	switch lowerASCII(name) {
	case "remote_addr", "binary_remote_addr", "proxy_add_x_forwarded_for", "realip_remote_addr", "remote_host", "remote.host", "remote_ip", "remote",
		"src", "ci", "source", "ip", "ip_hash", "client_ip_hash":
		return "client_ip"
	case "host", "http_host", "server_name", "hostport", "hdr(host)", "req.hdr(host)", "header host", "header.host":
		return "host"
	case "uri", "document_uri", "uri.path", "path":
		return "path"
	case "request_uri", "uri whole", "pathq", "url", "capture.req.uri", "uri_hash":
		return "url"
	case "scheme":
		return "scheme"
	case "request_id", "uuid", "unique-id":
		return "request_id"
	case "request_method":
		return "method"
	case "ssl_server_name", "ssl_preread_server_name", "ssl_fc_sni", "tls.server_name":
		return "sni"
	case "ssl_client_s_dn":
		return "cert:cn"
	}
	for _, form := range [][2]string{
		{"http_", "header:"}, {"header.", "header:"}, {"hdr(", "header:"}, {"req.hdr(", "header:"}, {"header ", "header:"},
		{"cookie_", "cookie:"}, {"cookie.", "cookie:"}, {"req.cook(", "cookie:"}, {"cookie ", "cookie:"},
		{"arg_", "query:"}, {"query.", "query:"}, {"uri.query.", "query:"}, {"url_param(", "query:"}, {"url_param ", "query:"}, {"query ", "query:"},
	} {
		if rest, ok := strings.CutPrefix(name, form[0]); ok && rest != "" {
			rest, _, _ = strings.Cut(rest, " ") // options follow, as in "cookie SRV insert"
			if form[0] == "http_" {
				rest = strings.ReplaceAll(rest, "_", "-")
			}
			return form[1] + clip(strings.TrimSuffix(rest, ")"))
		}
	}
	return ""
}

// isProxyVariable reports whether a match of foreignVariable belongs to another proxy. Other words
// after a dollar sign may be intended, such as OData's $metadata.
func isProxyVariable(variable string) bool {
	name, ok := strings.CutPrefix(variable, "$")
	if !ok || isDigit(name[0]) {
		return true
	}
	group, _, grouped := strings.Cut(name, "_")
	return slices.Contains([]string{"uri", "host", "hostname", "scheme", "args", "is_args", "query_string", "msec"}, name) ||
		(grouped && slices.Contains([]string{"http", "cookie", "arg", "request", "remote", "binary", "realip", "server", "document", "proxy", "upstream", "ssl", "sent", "connection", "time"}, group))
}

// firstProxyVariable returns the first variable of another proxy in text, or "".
func firstProxyVariable(text string) string {
	if !strings.ContainsAny(text, "$%{") {
		return ""
	}
	for _, variable := range foreignVariable.FindAllString(text, -1) {
		if isProxyVariable(variable) {
			return variable
		}
	}
	return ""
}

// variableAdvice reports another proxy's variable in a text that has no placeholders.
func variableAdvice(text string) advice {
	if variable := firstProxyVariable(text); variable != "" {
		return mistake(clip(variable)+" is used as it is written", "write the value itself: this setting has no variables")
	}
	return advice{}
}

// bodyAdvice reports a variable or placeholder in the text of a fixed response. Amounts such as $5 are
// not reported.
func bodyAdvice(text string) advice {
	found := firstProxyVariable(text)
	for _, placeholder := range []string{"{client_ip}", "{host}", "{path}", "{request_id}", "{remote_host}"} {
		if strings.Contains(text, placeholder) {
			found = placeholder
		}
	}
	if found == "" || isDigit(found[1]) {
		return advice{}
	}
	return doubt(clip(found)+" is sent as it is written", "a body has no placeholders; response_headers has them")
}

// shellVariable matches $NAME at the start of a word. It is read-only.
var shellVariable = regexp.MustCompile(`(?:^|[ =:])\$([A-Z][A-Z0-9_]+)(?:$|[ :/])`)

// shellVariableAdvice reports an environment variable without braces.
func shellVariableAdvice(text string) advice {
	if !strings.Contains(text, "$") {
		return advice{}
	}
	if m := shellVariable.FindStringSubmatch(text); m != nil {
		return doubt(fmt.Sprintf("$%s is used as it is written", clip(m[1])), fmt.Sprintf("write the value itself, or ${%s} to take it from Roost's environment", clip(m[1])))
	}
	return advice{}
}

// templateAdvice reports a foreign variable in a header value or a key. verb is "sent" or "used".
func templateAdvice(text, verb string) advice {
	variable := firstProxyVariable(text)
	if variable == "" {
		return shellVariableAdvice(text)
	}
	a := advice{isCertain: true, problem: fmt.Sprintf("%s is %s as it is written", clip(variable), verb)}
	switch source := equivalentSource(variable); {
	case source != "":
		a.fix = fmt.Sprintf(`write "{%s}"%s`, source, sourceCaveat(variable))
	case variable == "$upstream_addr":
		a.fix = "write debug_header: true in the listener to show the node"
	case variable == "$proxy_host":
		a.fix = "write the name that the nodes expect"
	case isDigit(variable[1]):
		a.fix = `name a capture in the route's path, and write "{name}"`
	default:
		a.fix = "Roost has no such variable; its placeholders are in braces, as in {host} and {header:NAME}"
	}
	return a
}

// foreignCapture matches a capture as other routers write it. It is read-only.
var foreignCapture = regexp.MustCompile(`[/=]:\w+|\$\w+|<\w+>`)

// targetAdvice reports a foreign variable or capture in a rewrite or redirect.
func targetAdvice(text string, captures []string) advice {
	if strings.ContainsAny(text, ":$<") {
		for _, m := range foreignCapture.FindAllString(text, -1) {
			written := strings.TrimLeft(m, "/=")
			if name := strings.Trim(written, ":$<>"); slices.Contains(captures, name) {
				return mistake(written+" is sent as it is written", fmt.Sprintf("write {%s}, and put the text in quotes", name))
			} else if written == ":splat" {
				return mistake(written+" is sent as it is written", "write *")
			}
		}
	}
	variable := firstProxyVariable(text)
	if variable == "" {
		return semicolonAdvice(text)
	}
	return mistake(clip(variable)+" is sent as it is written", targetHint(variable, !strings.HasPrefix(text, "/")))
}

// targetHint suggests a spelling for another proxy's variable in a rewrite or redirect.
func targetHint(variable string, inURL bool) string {
	switch source := equivalentSource(variable); {
	case source == "path" || source == "url" || strings.Trim(variable, "$0123456789") == "":
		return "write /* for the path, or for the part that the route's * matched; the query is kept"
	case inURL && (source == "host" || source == "scheme"):
		return `write "{scheme}://{host}/*" for the request's own URL, and change the parts that differ`
	case isOneOf(bareVariable(variable), "args", "is_args", "query_string", "query"):
		return "leave it out: the query is kept"
	}
	return "a target can use only * and the captures of the route's path, and the start of a URL also {scheme} and {host}"
}

// targetErrorHint is like targetHint, for an unknown name in braces. It returns "" unless the name is a
// placeholder of another proxy.
func targetErrorHint(name string) string {
	if equivalentSource(name) == "" && bareVariable(name) != "query" {
		return ""
	}
	return targetHint(name, false)
}

// sourceHint suggests a spelling for an unknown part of a request, or returns "".
func sourceHint(written string) string {
	name := strings.Trim(written, "{}")
	variable := strings.TrimPrefix(strings.TrimPrefix(name, "env."), "$")
	switch source := equivalentSource(written); {
	case name == "baseq":
		return `write "{host}{url}"`
	case len(foreignVariable.FindAllString(name, 2)) > 1:
		return templateHint(name)
	case source != "" && source != name:
		return "write " + source + sourceCaveat(written)
	case isOneOf(name, "round_robin", "roundrobin", "least_conn", "leastconn", "random"):
		return "write key: none, which selects the least busy of a few nodes"
	case variable != name && isVariable(variable) && variable == strings.ToUpper(variable):
		return fmt.Sprintf("write ${%s} for an environment variable", clip(variable))
	}
	return ""
}

// templateHint suggests a template for several variables, such as $host$request_uri, or returns "".
func templateHint(text string) string {
	text = strings.NewReplacer("$uri$is_args$args", "$request_uri", "$scheme://", "", "$scheme", "").Replace(text) // keys have no scheme
	text = foreignVariable.ReplaceAllStringFunc(text, func(variable string) string { return "{" + equivalentSource(variable) + "}" })
	if _, err := route.ParseKey(text, route.Scope{}); err != nil {
		return ""
	}
	return "write " + quoted(text)
}

// keyHint is like sourceHint, for a key. Only header values can use the scheme and the request ID.
func keyHint(name string) string {
	name = strings.TrimSuffix(name, " consistent") // nginx's option is always on in Roost
	if isOneOf(equivalentSource(name), "scheme", "request_id") {
		return "a key cannot use it; leave it out, or write key: none for no affinity"
	}
	return sourceHint(name)
}
