package config

// This file reads match.path_regex.

import (
	"cmp"
	"net/url"
	"regexp/syntax"
	"slices"
	"strings"

	"roost/internal/traffic/route"
)

func (r *routeDraft) matchPathRegexp(d *decoder) setting {
	return setting{name: "path_regex", kind: "regular expression (RE2), or a list", read: func(v value) { r.pathOK = r.readPathRegexps(d, v) },
		doc: "A regular expression for the path, in place of `path`, such as `\\.php$`. It may match any part of the path, so write `^` and `$` for its start and end. With a list, any expression matches. Groups capture nothing. See [Regular expressions](../guide/routes.md#regular-expressions)."}
}

func (r *routeDraft) readPathRegexps(d *decoder, v value) (ok bool) {
	m := &r.rt.Match
	if r.paths.written() {
		d.fail(v, CodeConflict, "write the whole path in the regular expression, or use two routes", "a route cannot have both path and path_regex")
		return false
	}
	r.http = append(r.http, reference{v, "path_regex"})
	before := d.found.count(Error)
	read := func(v value) {
		text, written := d.text(v)
		if !written {
			return
		}
		if err := route.AddRegexp(m, text); err != nil {
			d.failSyntax(v, CodePattern, err)
			return
		}
		d.advise(v, CodePattern, cmp.Or(delimiterAdvice(text), escapeAdvice(typedText(v))))
	}
	if isNull(v.n) {
		read(v) // reports the empty value
	} else {
		d.oneOrMore(v, maxPaths, read)
	}
	if len(m.Paths) == 0 && d.found.count(Error) == before { // an empty list would match every request
		d.fail(v, CodeMissing, "leave the setting out for any path", "no regular expression is given")
	}
	return d.found.count(Error) == before
}

// delimiterAdvice reports an expression between delimiters, as JavaScript and PHP write it.
func delimiterAdvice(text string) advice {
	const fix = "write only the expression, without slashes or quotes around it, and begin it with (?i) to ignore letter case"
	if tree, err := syntax.Parse(text, syntax.Perl); err == nil && hasInnerAnchor(tree) {
		return doubt("no path has a character before ^ or after $", fix)
	}
	if delimitedRegexp.MatchString(text) || strings.HasPrefix(text, `/\/`) {
		return doubt("the slashes around the expression are a part of it", fix)
	}
	return advice{}
}

// hasInnerAnchor reports whether a part of re needs a literal before the start of the text, or after its end.
func hasInnerAnchor(re *syntax.Regexp) bool {
	for i := 1; re.Op == syntax.OpConcat && i < len(re.Sub); i++ {
		first, second := re.Sub[i-1].Op, re.Sub[i].Op
		if (first == syntax.OpLiteral && second == syntax.OpBeginText) || (first == syntax.OpEndText && second == syntax.OpLiteral) {
			return true
		}
	}
	return slices.ContainsFunc(re.Sub, hasInnerAnchor)
}

// escapeAdvice reports an escape in a regular expression that no normalized path has.
func escapeAdvice(text string) advice {
	for _, escape := range percentEscape.FindAllString(text, -1) {
		decoded, _ := url.PathUnescape(escape)
		normal := strings.ToUpper(escape)
		if url.QueryEscape(decoded) == decoded { // the character is unreserved
			normal = strings.ReplaceAll(decoded, ".", `\.`)
		}
		differsOnlyInIgnoredCase := strings.Contains(text, "(?i") && strings.EqualFold(normal, escape)
		if normal != escape && !differsOnlyInIgnoredCase {
			return doubt(escape+" never matches, because the path is normalized first", "write "+normal)
		}
	}
	return advice{}
}
