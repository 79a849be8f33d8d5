package dockerrun

import (
	"slices"
	"strconv"
	"strings"
)

// options holds the values of a command's options, by long name.
type options map[string][]string

func (o options) last(name string) string {
	if values := o[name]; len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}

func (o options) enabled(name string) bool {
	on, _ := strconv.ParseBool(o.last(name))
	return on
}

// isBoolean reports whether a global option or an option of run takes no value, in Docker or Podman.
func isBoolean(name string) bool {
	return slices.Contains(strings.Fields(`debug help noout remote syslog tls tlsverify transient-store version
		detach disable-content-trust env-host http-proxy init interactive no-healthcheck no-hostname no-hosts oom-kill-disable passwd
		privileged publish-all quiet read-only read-only-tmpfs replace rm rmi rootfs sig-proxy tls-verify tty unsetenv-all use-api-socket`), name)
}

// longName returns the usual name of an option that has several. It covers all boolean short
// options, and the others that this package reads.
func longName(name string) string {
	long, ok := map[string]string{"D": "debug", "r": "remote", "c": "connection", "d": "detach", "i": "interactive", "t": "tty",
		"P": "publish-all", "q": "quiet", "p": "publish", "net": "network"}[name]
	if ok {
		return long
	}
	return name
}

// parseOptions reads the options at the start of words, and returns the remaining words.
func parseOptions(words []string) (o options, rest []string) {
	o = options{}
	for len(words) > 0 && len(words[0]) > 1 && words[0][0] == '-' {
		word := words[0]
		words = words[1:]
		if word == "--" {
			break
		}
		name, value, hasValue := strings.Cut(word[2:], "=")
		if word[1] != '-' {
			name, value, hasValue = o.readShort(word[1:])
		}
		name = longName(name)
		switch {
		case hasValue:
		case isBoolean(name), len(words) == 0, strings.HasPrefix(words[0], "--"): // the last covers boolean options of newer versions
			value = "true"
		default:
			value = words[0]
			words = words[1:]
		}
		o[name] = append(o[name], value)
	}
	return o, words
}

// readShort stores the leading boolean options of a group such as "itp80:80", and returns its last
// option.
func (o options) readShort(group string) (name, value string, hasValue bool) {
	for len(group) > 1 && group[1] != '=' && isBoolean(longName(group[:1])) {
		name = longName(group[:1])
		o[name] = append(o[name], "true")
		group = group[1:]
	}
	return group[:1], strings.TrimPrefix(group[1:], "="), len(group) > 1
}
