package config

// This file reads match.path_regex.

import (
	"net/url"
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
		r.adviseCondition(d, v, CodePattern, escapeAdvice(typedText(v)))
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
