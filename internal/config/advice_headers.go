package config

// This file recognizes header rules that are written as for another proxy.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// headerNameAdvice reports a rule whose name is a directive or a pattern, not a header. v is the rule's
// value.
func headerNameAdvice(name string, v *yaml.Node) advice {
	is := func(names ...string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return sameName(n, name) })
	}
	problem := fmt.Sprintf("%s is read as the name of a header", quoted(name))
	switch {
	case is("remove", "delete", "del", "unset", "hide", "del_header", "proxy_hide_header", "more_clear_headers"):
		if v.Kind == yaml.SequenceNode && len(v.Content) > 0 {
			v = v.Content[0]
		}
		return mistake(problem, fmt.Sprintf(`write %s: "" to remove a header`, cmp.Or(clip(v.Value), "NAME")))
	case is("set", "add", "append", "set_header", "add_header", "proxy_set_header", "more_set_headers", "header_up", "header_down",
		"custom_request_headers", "custom_response_headers"):
		return mistake(problem, "write NAME: VALUE to set a header, or +NAME: VALUE to add one")
	case is("server_tokens"):
		return mistake(problem, `write Server: "" to remove the header`)
	case is("sts_seconds", "sts_include_subdomains", "sts_preload"):
		return mistake(problem, "write for example Strict-Transport-Security: max-age=31536000")
	case is("frame_deny", "custom_frame_options_value"):
		return mistake(problem, "write for example X-Frame-Options: DENY")
	case is("content_type_nosniff"):
		return mistake(problem, "write X-Content-Type-Options: nosniff")
	case strings.Contains(name, "*"):
		return mistake("* is not a wildcard in the name of a header", "list each header")
	}
	return advice{}
}

// headerValueAdvice reports a value that was meant to remove the header, or has another proxy's syntax.
func headerValueAdvice(name string, v value) advice {
	if headerNameAdvice(name, v.n).problem != "" { // advice on the value would contradict that on the name
		return advice{}
	}
	text := strings.Trim(typedText(v), spaces)
	if a := templateAdvice(text, "sent"); a.problem != "" {
		return a
	}
	identifies := isOneOf(name, "server", "x-powered-by", "x-aspnet-version", "x-generator", "x-runtime", "via", "etag")
	isSwitch := isOneOf(name, "x-dns-prefetch-control", "x-forwarded-ssl", "front-end-https", "access-control-allow-credentials")
	// Browsers ignore these headers if their value is in quotes.
	strict := isOneOf(name, "x-frame-options", "x-content-type-options", "referrer-policy", "strict-transport-security", "content-security-policy")
	switch {
	case identifies && (isOff(text) || isOneOf(text, "none", "-", "remove", "delete", "unset", "hide")):
		return mistake(fmt.Sprintf("the header is sent with the value %q", text), fmt.Sprintf(`write %s: "" to remove it`, name))
	case isOneOf(text, "off", "false") && isUnquoted(v.n) && !isSwitch:
		return doubt(fmt.Sprintf("the header is sent with the value %q", text), fmt.Sprintf(`write %s: "" to remove it, or put the value in quotes to send it`, clip(name)))
	case strings.HasSuffix(strings.TrimSuffix(text, ";"), " always"):
		return mistake(`"always" is sent as a part of the value`, "remove it")
	case strict && strings.HasPrefix(text, `"`):
		return mistake("the inner quotes are sent as a part of the value", "remove them")
	case strict && !isOneOf(name, "strict-transport-security", "content-security-policy"):
		return semicolonAdvice(text)
	case isOneOf(name, "expires") && (numbersWithUnits.MatchString(text) || isOneOf(text, "max")):
		return mistake("Expires takes a date, and caches treat other values as expired", "write Cache-Control: max-age=SECONDS")
	}
	return advice{}
}
