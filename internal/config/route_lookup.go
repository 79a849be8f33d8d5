package config

import (
	"maps"
	"net/url"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// readLookup declares the settings of look_up.
func (d *decoder) readLookup(v value) *core.Lookup {
	if d.collect == nil && !v.written() {
		return nil
	}
	l := &core.Lookup{}
	if d.collect == nil && v.n.Kind != yaml.MappingNode {
		text, ok := d.text(v)
		if !ok {
			return nil
		}
		// File names appear in diagnostics, so never treat text with a password as one.
		if !strings.Contains(text, "://") && hidePasswords(text) == text {
			return d.lookupFile(v)
		}
		if d.lookupURL(v) == "" {
			return nil
		}
		v.clearEffective()
		v.n = blockNode("url", v.n)
	}
	d.section(v,
		setting{name: "url", kind: "URL", required: true, read: func(v value) { l.URL = d.lookupURL(v) },
			doc: "The HTTP URL that returns a client's group. `{key}` in its path or query stands for the value from the client; without it, the parameter `key` is added. The response to the GET is a 200 with the group in one line of at most 256 bytes, or a 404 if the value is not listed. After any other result, a client without a cached group is refused with `lookup_failed`. Open connections keep their keys when a result changes. Its credentials and query are never shown."},
		d.duration("timeout", "2s", time.Millisecond, time.Minute, &l.Timeout, "How long a call may take. The default allows for one lost packet."),
		d.duration("cache", "5m", time.Millisecond, 30*24*time.Hour, &l.Cache, "How long a result is cached. It is used for 10 s longer while it is refreshed. If the next lookup fails, the cached result stays in use. Devices rarely change their group."),
	)
	return l
}

func (d *decoder) lookupURL(v value) string {
	url := d.callback(v)
	if strings.ContainsAny(strings.ReplaceAll(url, "{key}", ""), "{}") {
		d.fail(v, CodeUnknown, "write {key}, or percent-encode the braces", "the URL has an unknown placeholder")
		return ""
	}
	return url
}

// lookupFile reads a file of device groups. All keys that name the same file share one copy.
func (d *decoder) lookupFile(v value) *core.Lookup {
	name := d.fileName(v)
	if l, known := d.lookups[name]; known || name == "" {
		return l
	}
	if d.lookups == nil {
		d.lookups = map[string]*core.Lookup{}
	}
	l := &core.Lookup{File: name}
	d.lookups[name] = l
	text, err := d.readLarge(name)
	if err != nil {
		d.fail(v, CodeFile, "", "the groups cannot be read: %v", err)
		return l
	}
	d.files = append(d.files, name)
	d.digest.Write([]byte{0})
	d.digest.Write(text)
	var mistakes []groupsError
	l.Groups, mistakes = parseGroups(text)
	addDecodedIDs(l.Groups)
	for _, m := range mistakes {
		delete(d.wrong, v.n) // report every error, not just the first
		d.fail(v, CodeFile, m.fix, "%s:%d: %s", name, m.line, m.what)
	}
	return l
}

// addDecodedIDs lets an ID with percent escapes also match a key that is decoded, as a segment of the path is.
func addDecodedIDs(groups map[string]string) {
	decoded := map[string]string{}
	for id, group := range groups {
		if plain, err := url.PathUnescape(id); err == nil && plain != id && groups[plain] == "" {
			decoded[plain] = max(decoded[plain], group) // the same on every balancer, if two spellings disagree
		}
	}
	maps.Copy(groups, decoded)
}
