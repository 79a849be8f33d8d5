package config

// This file recognizes conditions and keys that are written as for another proxy, and so match few
// requests or none.

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// These expressions are read-only.
var (
	// regexpInPath matches the parts of a regular expression that are valid in a path.
	regexpInPath = regexp.MustCompile(`\\.|\[[^\]/]+\]|/\([^/|]*\)|/\$$`)
	// partialCapture matches a segment such as :id.json, which begins like a capture.
	partialCapture = regexp.MustCompile(`/:\w+[.:-][^/]*`)
	// regexpInValue matches a value that is written as a regular expression.
	regexpInValue = regexp.MustCompile(`^[~^]|^\(\?i\)|\w\$$|\.[*+]|\\[.dws]|^\(?[\w./ -]+(\|[\w./ -]+)+\)?$|^-[mi] `)
	// percentEscape matches an encoded byte.
	percentEscape = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)
	// jsonIndex matches an index or a name in brackets.
	jsonIndex = regexp.MustCompile(`\[(?:(\d+)|["']([^"']+)["'])\]`)
	// delimitedRegexp matches an expression with nginx's operator, or between slashes with a flag.
	delimitedRegexp = regexp.MustCompile(`^~\*?[ ^]|^/.*[)$\]+*]/[gi]+$|^/\^`)
)

// pathAdvice reports a valid path pattern with the syntax of a regular expression or another router.
func pathAdvice(text string) advice {
	if strings.ContainsAny(text, `\[($`) {
		if m := regexpInPath.FindString(text); m != "" {
			// Frameworks such as Next.js have brackets and parentheses in their paths.
			return advice{isCertain: m[0] == '\\' || m == "/$", problem: clip(strings.TrimPrefix(m, "/")) + " is compared literally, because a path pattern is not a regular expression",
				fix: "write path_regex in place of path, or else {name} for any segment, or (a|b) for one of several"}

		}
	}
	if strings.Contains(text, "/:") {
		if m := partialCapture.FindString(text); m != "" {
			return mistake(clip(m[1:])+" is compared literally", "write {name} for the whole segment, with letters, digits and _ in the name")
		}
	}
	if prefix, ok := strings.CutSuffix(text, "/..."); ok {
		return mistake("... is compared literally", fmt.Sprintf("write %s/* for all paths below", clip(prefix)))
	}
	return advice{}
}

// pathSpellingAdvice reports an unusual spelling of a path pattern. A restriction covers the usual one too.
func pathSpellingAdvice(text string) advice {
	if strings.Contains(text, "//") {
		return doubt("only paths with two slashes at this place match", "write one slash")
	}
	return semicolonAdvice(text)
}

// pathHint explains a path that is written like a location of nginx or a rule of Traefik.
func pathHint(text string) (fix string, ok bool) {
	path := clip(strings.Trim(text[strings.IndexByte(text+"/", '/'):], "`\"') "))
	switch {
	case path == "":
	case strings.HasPrefix(text, "=") || strings.HasPrefix(text, "Path("):
		return "write " + path + ", which matches only that path", true
	case strings.HasPrefix(text, "^~") || strings.HasPrefix(text, "PathPrefix("):
		return "write " + strings.TrimSuffix(path, "/") + "/*, which matches whole segments", true
	case strings.HasPrefix(text, "!") || strings.HasPrefix(text, "not "):
		return "paths cannot be negated; give " + path + " an earlier route", true
	}
	return "", false
}

// checkPrefixes reports paths such as /admin/, which other proxies treat as a prefix. A route that
// only redirects, answers or limits a rate often has such a path on purpose.
func (d *decoder) checkPrefixes(routes []*routeDraft) {
	for i, r := range routes {
		guarded := len(r.rt.Allow) > 0 || r.rt.Auth != nil
		refuses := guarded || (r.rt.Reply != nil && r.rt.Reply.Status >= 400)
		if r.broken || r.rt.Match.HasRegexps() || (!refuses && (r.answer != "" || len(r.rt.Rates) > 0)) {
			continue
		}
		for k, p := range r.rt.Match.Paths {
			bare, isDirectory := strings.CutSuffix(p.Text, "/")
			related := func(o core.Pattern) bool {
				return o.Text == bare || (o.Text != p.Text && strings.HasPrefix(o.Text, p.Text))
			}
			isClosedBelow := r.answer != "" && p.Subtree != nil
			if !isDirectory || isClosedBelow || slices.ContainsFunc(r.rt.Match.Paths, related) || len(route.Captures([]core.Pattern{p})) > 0 {
				continue
			}
			if bare != "" && usesVariable(r.paths.n) { // the path may hold a secret
				bare = "/PATH"
			}
			fix := fmt.Sprintf("write %s/*, or [ %[1]s, %[1]s/ ] for this page alone", clip(bare))
			if bare == "" {
				// Without another condition, a refusal of /* would leave later routes nothing, so its author means /.
				refusesSome := route.Conceals(&r.rt) && (r.rt.Match.Conditions() != core.MatchPath || len(r.listeners) > 0)
				if !guarded && !refusesSome && (refuses || i < len(routes)-1) { // a home page with a route of its own
					continue
				}
				fix = "write /* for all paths"
			}
			d.advise(d.item(r.paths, k), CodePattern, advice{problem: clip(bare) + "/ matches only this path, and none below it", fix: fix, isCovered: p.Subtree != nil})
		}
	}
}

// rewriteAdvice reports a rewrite such as /api/ below a prefix, to which nginx's proxy_pass would append
// the rest of the path.
func rewriteAdvice(text string, m *core.Match) advice {
	isPrefix := func(p core.Pattern) bool { return len(p.Segments) > 1 && strings.HasSuffix(p.Text, "*") }
	if strings.HasSuffix(text, "/") && !strings.ContainsAny(text, "*?") && slices.ContainsFunc(m.Paths, isPrefix) {
		return mistake("all requests get the same path, because the part that * matched is dropped", fmt.Sprintf("write %s* to keep it, or end the route's path with {rest...} to drop it", clip(text)))
	}
	return advice{}
}

func hostAdvice(host string) advice {
	if isOneOf(host, "default_server", "all", "any", "0.0.0.0") {
		return advice{isCertain: host != "0.0.0.0", problem: "only requests for the literal host " + quoted(host) + " match", fix: "leave host out to match any host"}
	}
	return advice{}
}

// patternAdvice reports a wildcard or a regular expression in a value that is compared exactly.
func patternAdvice(text string) advice {
	const fix = `write the whole value, or "" for any value`
	switch {
	case regexpInValue.MatchString(text):
		return doubt("the value is compared literally, not as a regular expression", fix)
	case strings.Contains(text, "*"):
		return doubt("this * is compared literally", fix)
	case strings.HasPrefix(text, "!"):
		return doubt("this ! is compared literally", "give requests with this value an earlier route, or write false for an absent value")
	}
	return variableAdvice(text)
}

// fieldConditionAdvice reports a condition on a header that is unlikely to match as intended. exact is
// the value with its variables expanded.
func fieldConditionAdvice(name, exact string, v value) advice {
	text := typedText(v)
	_, notNetwork := netip.ParsePrefix(text)
	switch {
	case strings.HasPrefix(name, "!"):
		return mistake("this ! is a part of the header's name", fmt.Sprintf("write %s: false for an absent header", clip(name[1:])))
	case strings.HasPrefix(strings.TrimPrefix(name, "$"), "http_"):
		return mistake("only a header with the literal name "+quoted(name)+" matches", "write "+strings.TrimPrefix(equivalentSource(name), "header:"))
	case exact != strings.Trim(exact, spaces):
		return mistake("the value begins or ends with white space, which no header does", "remove it")
	case exact == "" || strings.HasPrefix(name, "accept") || isOneOf(name, "if-match", "if-none-match"): // these have a literal *
		return advice{}
	case notNetwork == nil:
		return doubt("the network is compared as text", "write match.client or allow, and set the listener's trusted_proxies")
	case isOneOf(name, "authorization", "cookie", "origin", "referer", "upgrade", "user-agent") && (isOn(text) || isOff(text)):
		return doubt("only a header with the value "+quoted(text)+" matches", `write "" for any value, or false without quotes for an absent header`)
	}
	return patternAdvice(text)
}

// paramConditionAdvice is like fieldConditionAdvice, for a query parameter.
func paramConditionAdvice(name string, v value) advice {
	problem := "only a parameter with the literal name " + quoted(name) + " matches"
	bare := strings.TrimPrefix(strings.TrimPrefix(name, "?"), "$arg_")
	switch before, after, hasValue := strings.Cut(bare, "="); {
	case hasValue:
		return mistake(problem, fmt.Sprintf("write %s: %s", clip(before), clip(after)))
	case bare != name:
		return mistake(problem, "write "+clip(bare))
	case percentEscape.MatchString(typedText(v)):
		return doubt("the value is compared with the decoded parameter", "write it without percent-encoding")
	}
	return patternAdvice(typedText(v))
}

// jsonPathAdvice reports the syntax of JSONPath or JSON Pointer in the path of a member.
func jsonPathAdvice(path string) advice {
	dotted := strings.TrimLeft(path, " $")
	if strings.HasPrefix(dotted, "/") {
		dotted = strings.ReplaceAll(dotted, "/", ".")
	}
	dotted = strings.TrimPrefix(jsonIndex.ReplaceAllString(dotted, ".$1$2"), ".")
	problem := "only a member with the literal name " + quoted(path) + " is found"
	switch {
	case strings.ContainsAny(dotted, "[*"):
		return doubt(problem, "name one member or element, as in users.0.id")
	case dotted != path && "$"+dotted != path: // names such as $schema are common
		return doubt(problem, "write "+clip(dotted))
	}
	return advice{}
}

// keyPartAdvice reports a part of a key that few requests or none will have.
func keyPartAdvice(op core.KeyOp) advice {
	problem := "only requests with the literal name " + quoted(op.Name) + " have a key"
	switch op.From {
	case core.FromLiteral:
		return templateAdvice(op.Name, "used")
	case core.FromJSON:
		return jsonPathAdvice(op.Name)
	case core.FromJWT:
		if bare := strings.TrimPrefix(strings.TrimLeft(op.Name, " "), "$."); strings.Contains(bare, "[") {
			return doubt(problem, "name a claim that is a string, number or boolean; arrays cannot be used")
		} else if bare != op.Name {
			return doubt(problem, "write jwt:"+clip(bare))
		}
	case core.FromField, core.FromCookie, core.FromQuery:
		if variable := firstProxyVariable(op.Name); equivalentSource(variable) != "" {
			return mistake(problem, "write "+equivalentSource(variable))
		} else if strings.Contains(op.Name, "*") {
			return mistake(problem, "write the whole name, or a list of keys")
		}
		return semicolonAdvice(op.Name)
	}
	return advice{}
}

func regexpAdvice(text string) advice {
	if delimitedRegexp.MatchString(text) {
		return mistake("the ~ or the slashes around the expression are a part of it", "write only the expression, and begin it with (?i) to ignore letter case")
	}
	return advice{}
}
