package config

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// advice describes a valid value that probably does not mean what its author intended, usually
// because it is written in the syntax of another proxy. The zero advice reports nothing.
type advice struct {
	problem, fix string
	isCertain    bool
	isCovered    bool // the route's restrictions apply to the requests that the condition misses
}

// covered returns a for a condition whose route restricts the intended requests anyway.
func (a advice) covered() advice {
	a.isCovered = true
	return a
}

// doubt returns advice on a value that may be right.
func doubt(problem, fix string) advice { return advice{problem: problem, fix: fix} }

// mistake returns advice on a value that misroutes requests, changes them wrongly, or never matches.
func mistake(problem, fix string) advice { return advice{problem: problem, fix: fix, isCertain: true} }

// isLiteral reports whether a scalar has the tag !!str, by which its author confirms that it means what it says.
func isLiteral(n *yaml.Node) bool {
	return n != nil && n.Kind == yaml.ScalarNode && n.Style&yaml.TaggedStyle != 0 && n.ShortTag() == "!!str"
}

// givenAdvice identifies the advice on one value.
type givenAdvice struct {
	n *yaml.Node
	advice
}

// advise adds a as an error or a warning, unless the value is literal. It does so only once for a value that is read several times.
// A doubt about a route's condition may become an error; see route_match_doubts.go.
func (d *decoder) advise(v value, code Code, a advice) {
	if a.problem == "" || !v.isExplicit() || isLiteral(v.n) || d.collect != nil {
		return
	}
	if path, ok := routeOfCondition(v); ok && !a.isCertain && !a.isCovered {
		conceals, isRead := d.conceals[path]
		if !isRead {
			d.doubts = append(d.doubts, conditionAdvice{v, code, a})
			return
		}
		a.isCertain = conceals
	}
	cached(&d.advised, givenAdvice{v.n, a}, func(givenAdvice) struct{} {
		if a.isCertain {
			d.fail(v, code, strings.TrimPrefix(a.fix+"; to keep it as it is, write !!str before it", "; "), "%s", a.problem)
		} else {
			d.report(v, Diagnostic{Severity: Warning, Code: code, Message: a.problem, Fix: a.fix}, "%s") // not d.warn, which would call advise
		}
		return struct{}{}
	})
}

// variableUse matches the use of an environment variable, also an escaped one. It is read-only.
var variableUse = regexp.MustCompile(`\$?\$\{[^}]*\}`)

// typedText returns a scalar as it is written, with VALUE in place of each environment variable.
// Advice on a value that may be a secret uses this text, so that it never depends on the secret.
func typedText(v value) string {
	if !strings.Contains(v.n.Value, "${") {
		return v.n.Value
	}
	return variableUse.ReplaceAllLiteralString(v.n.Value, "VALUE")
}

// usesVariable reports whether a scalar, or an item of a list, uses an environment variable.
func usesVariable(n *yaml.Node) bool {
	uses := func(n *yaml.Node) bool { return strings.Contains(cmp.Or(n.Alias, n).Value, "${") }
	return uses(n) || slices.ContainsFunc(n.Content, uses)
}

// isUnquoted reports whether n is a scalar that is written without quotes.
func isUnquoted(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 }

// isOneOf reports whether text is one of the lower-case words, in any letter case.
func isOneOf(text string, words ...string) bool {
	for _, w := range words {
		if strings.EqualFold(text, w) {
			return true
		}
	}
	return false
}

// semicolonAdvice reports a value that ends like a directive of nginx.
func semicolonAdvice(text string) advice {
	if strings.HasSuffix(text, ";") {
		return doubt("the semicolon at the end is a part of the value", "remove it")
	}
	return advice{}
}
