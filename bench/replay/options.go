package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// options are the settings that follow the name of a scene or rule, as in
// "azure-a:nodes=4:minutes=120".
type options struct {
	unread map[string]string
	known  []string
	err    error
}

func parseOptions(spec string) (name string, o *options) {
	parts := strings.Split(spec, ":")
	o = &options{unread: map[string]string{}}
	for _, part := range parts[1:] {
		key, value, _ := strings.Cut(part, "=")
		o.unread[key] = value
	}
	return parts[0], o
}

func (o *options) take(key string) (value string, set bool) {
	value, set = o.unread[key]
	delete(o.unread, key)
	o.known = append(o.known, key)
	return value, set
}

// number returns an option, or fallback if it is missing or invalid.
func (o *options) number(key string, fallback, least, most float64) float64 {
	text, set := o.take(key)
	if !set {
		return fallback
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || !(n >= least && n <= most) {
		o.err = fmt.Errorf("option %s=%s: want a number from %g to %g", key, text, least, most)
		return fallback
	}
	return n
}

func (o *options) toggle(key string, fallback bool) bool {
	text, set := o.take(key)
	if set && text != "on" && text != "off" {
		o.err = fmt.Errorf("option %s=%s: want on or off", key, text)
	}
	return text == "on" || (!set && fallback)
}

// check reports an option that was invalid, or that was never read.
func (o *options) check() error {
	if unread := slices.Sorted(maps.Keys(o.unread)); len(unread) > 0 {
		return fmt.Errorf("unknown option %q; the options are %s", unread[0], strings.Join(o.known, ", "))
	}
	return o.err
}
