package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/traffic/route"
)

var (
	listIndex    = regexp.MustCompile(`\[\d+\]`)
	chosenName   = regexp.MustCompile(`^(listeners|pools|services|render)\.[^.]+`)
	plainAddress = regexp.MustCompile(`^([\w.-]*:)?\d{1,5}$`)
)

// declaredPath converts a path in a file, such as pools.app.nodes[0], to the form pools.NAME.nodes[].
func declaredPath(path string) string {
	return chosenName.ReplaceAllString(listIndex.ReplaceAllString(path, "[]"), "$1.NAME")
}

// unknownSettingHint returns the remedy for a name that is not among the known settings of a section.
func unknownSettingHint(section value, name string, known []string) string {
	path := declaredPath(section.path)
	near := nearest(name, known)
	isVariant := near != "" && (sameName(near, name+"s") || sameName(near+"s", name) || slices.Contains(equivalentTerms(strings.ToLower(name)), near))
	if isVariant {
		return didYouMean(name, known)
	}
	if hint := commonMistakeHint(path, name, writtenText(section, name)); hint != "" {
		return hint
	}
	if places := likelyPlaces(path, name); places != nil {
		return "it belongs " + strings.Join(places, ", or ")
	}
	return didYouMean(name, known)
}

// writtenText returns the value of a section's setting, or "" unless that is a scalar.
func writtenText(section value, name string) string {
	if i := memberIndex(section.n, name); i >= 0 && section.n.Content[i].Kind == yaml.ScalarNode {
		return section.n.Content[i].Value
	}
	return ""
}

// commonMistakeHint returns the remedy for a name that users rarely mean in the sense that Roost
// has for it elsewhere. text is the setting's value.
func commonMistakeHint(path, name, text string) string {
	is := func(names ...string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return sameName(n, name) })
	}
	isTop := path == ""
	isMain := isTop || isMainSection(path)
	switch {
	case isMain && is("listen", "bind"), isTop && is("port", "ports", "address", "addr"):
		return "write " + listenerExample(text) + atTopLevel(path)
	case isMain && is("key", "hash", "affinity", "hash_key"):
		return "the key belongs in a route; write " + routeExample(text) + atTopLevel(path)
	case isTop && is("nodes", "servers", "endpoints", "targets"):
		return "nodes belong in a pool; write " + poolExample
	case is("owner") && strings.Contains(path, "pool"):
		return ownerHint(text)
	case isMain && is("timeout"):
		return "write limits.head_timeout in the pool, to limit the wait for a response"
	}
	return ""
}

// ownerHint returns the setting with which a pool gives each key the kind of owner that text names.
func ownerHint(text string) string {
	switch {
	case isOneOf(text, "strict"):
		return "write keeps: rooms and strict: true in its place"
	case isOneOf(text, "none"):
		return "leave it out, and write keeps: cache if the pool has no keeps"
	}
	return "write keeps: rooms in its place, or leave it out if the pool keeps rooms or data"
}

func atTopLevel(path string) string {
	if path == "" {
		return ""
	}
	return " at the top level"
}

// isMainSection reports whether path is one of the sections that most files have.
func isMainSection(path string) bool {
	return isOneOf(path, "listeners.NAME", "routes[]", "routes[].match", "pools.NAME")
}

// likelyPlaces returns the sections in which a setting that is misplaced at path most likely
// belongs, each with its preposition. It returns nil if no section has that setting.
func likelyPlaces(path, name string) []string {
	var places []string
	for _, s := range settings() {
		place := parentPath(s.name)
		own := strings.TrimPrefix(s.name[len(place):], ".")
		if sameName(own, name) {
			places = append(places, place)
		}
	}
	prefer := func(isLikely func(place string) bool) {
		if slices.ContainsFunc(places, isLikely) {
			places = slices.DeleteFunc(places, func(place string) bool { return !isLikely(place) })
		}
	}
	if path != "" {
		prefer(func(place string) bool { return parentPath(place) == path })
		prefer(func(place string) bool { return topSetting(place) == topSetting(path) })
	}
	prefer(isMainSection)
	prefer(func(place string) bool {
		return isOneOf(topSetting(place), "", "listeners", "routes[]", "pools", "log")
	})
	for i, place := range places {
		places[i] = "under " + place
		if place == "" {
			places[i] = "at the top level"
		}
	}
	return slices.Compact(places)
}

func parentPath(path string) string { return path[:max(strings.LastIndexByte(path, '.'), 0)] }

func topSetting(path string) string {
	name, _, _ := strings.Cut(path, ".")
	return name
}

const poolExample = `pools: { app: { nodes: [ "10.0.0.11:8080" ] } }`

// listenerExample returns a listener on the given address or port, or on the default if text is neither.
func listenerExample(text string) string {
	return fmt.Sprintf("listeners: { web: { address: %q } }", exampleAddress(text))
}

func exampleAddress(text string) string {
	switch {
	case !plainAddress.MatchString(text):
		return ":8080"
	case !strings.Contains(text, ":"):
		return ":" + text
	}
	return clip(text)
}

// routeExample returns a route with the key that text probably means.
func routeExample(text string) string {
	key := "header:X-User"
	if _, err := route.ParseKey(text, route.Scope{}); err == nil || text == noKey {
		key = text
	} else if bareName.MatchString(text) {
		key = "header:" + text
	}
	return "routes: [ { key: " + quoted(key) + " } ]"
}

// shapeHint returns an example of the right form for a main section that has the wrong one, or "".
func shapeHint(v value) string {
	text := v.n.Value
	if v.n.Kind == yaml.SequenceNode && len(v.n.Content) > 0 {
		first := v.n.Content[0]
		text = cmp.Or(writtenText(value{n: first}, "address"), first.Value)
	}
	switch path := declaredPath(v.path); {
	case path == "listeners", isOneOf(v.path, "listeners.address", "listeners.port", "listeners.listen"):
		return "give each listener a name, as in " + listenerExample(text)
	case path == "listeners.NAME":
		return fmt.Sprintf("write { address: %q }", exampleAddress(text))
	case path == "pools", v.path == "pools.nodes":
		return "give each pool a name, as in " + poolExample
	case path == "pools.NAME":
		return `write { nodes: [ "10.0.0.11:8080" ] }`
	case path == "services":
		return "give each service a name, as in services: { app: { command: ./server, port: 3000 } }"
	case path == "routes":
		return `begin each route with "- ", or write ` + routeExample(writtenText(v, "key"))
	}
	return ""
}
