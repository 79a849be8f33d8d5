package render

import (
	"bytes"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// hasSecrets reports whether a text that was rendered from cfg may hold a credential: a variable in a setting that can carry
// one, or the value of a header or parameter whose name suggests one.
func hasSecrets(text []byte, cfg *core.Config) bool {
	isInText := func(v core.Variable) bool { return bytes.Contains(text, []byte(v.Value)) }
	isSecret := func(v core.Variable) bool { return isInPrivateField(v) || (mayBeToken(v) && isInText(v)) }
	inURLs := slices.Concat(cfg.Hidden.In(".probe"), cfg.Hidden.In(".rewrite"))
	if slices.ContainsFunc(cfg.Variables, isSecret) || slices.ContainsFunc(inURLs, isInText) {
		return true
	}
	setsSecret := func(rule core.HeaderRule) bool {
		return slices.ContainsFunc(rule.Values, hasFixedText) && route.IsSecretName(rule.Name)
	}
	needsSecret := func(f core.FieldMatch) bool { return f.Exact != "" && route.IsSecretName(f.Name) }
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if slices.ContainsFunc(l.Settings.Headers.Request, setsSecret) {
			return true
		}
		for _, r := range l.Routes {
			if slices.ContainsFunc(r.Headers.Request, setsSecret) || slices.ContainsFunc(r.Match.Fields, needsSecret) || slices.ContainsFunc(r.Match.Query, needsSecret) {
				return true
			}
		}
	}
	return false
}

// isInPrivateField reports whether v is in a request header or parameter that is set or matched. Those often hold a shared secret
// under a plain name, such as X-Origin-Verify, and the file may have the value in an escaped form.
func isInPrivateField(v core.Variable) bool {
	setting := strings.ToLower(v.Setting)
	namesSite := strings.HasSuffix(setting, "headers.host") || containsAny(setting, ".x-forwarded-host", ".x-forwarded-proto", ".x-forwarded-port", ".x-forwarded-prefix")
	return containsAny(setting, ".request_headers.", ".match.headers.", ".match.query.") && !namesSite && !isPlainWord(v)
}

// isPlainWord reports whether v is a short word under an ordinary name, such as STAGE=production.
func isPlainWord(v core.Variable) bool {
	return len(v.Value) < minPathToken && strings.Trim(string(v.Value), "abcdefghijklmnopqrstuvwxyz") == "" && !route.IsSecretName(v.Name)
}

// hasFixedText reports whether a value has more than parts of the request, and separators between them.
func hasFixedText(t core.Template) bool {
	return slices.ContainsFunc(t.Ops, func(op core.KeyOp) bool { return op.From == core.FromLiteral && strings.Trim(op.Name, " /:|-_.") != "" })
}

// minPathToken is the length from which a variable in a path is taken for a token, as in the URL of a webhook.
const minPathToken = 16

// mayBeToken reports whether v may be a credential in a path, a key or a response. Hosts, addresses and file names are none.
func mayBeToken(v core.Variable) bool {
	isInPath := containsAny(v.Setting, ".match.path", ".rewrite", ".probe")
	isInRule := isInPath || containsAny(v.Setting, ".response_headers.", ".respond", ".redirect", "].key")
	return (isInPath && len(v.Value) >= minPathToken) || (isInRule && route.IsSecretName(v.Name))
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}
