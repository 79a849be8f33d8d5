package config

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"roost/internal/core"
)

const (
	// maxSeedSources limits the files, SRV names, commands and buckets in gossip.join.
	maxSeedSources = 8
	// maxObjectName is S3's limit on object names, in bytes.
	maxObjectName = 1024
)

// cutSeedSource splits a seed source into its scheme and the rest. The scheme is "" for a plain
// address, even if the host is named like a scheme, as in file:7946.
func cutSeedSource(text string) (scheme, rest string) {
	text = strings.TrimLeft(text, spaces)
	for _, scheme := range []string{"file:", "srv:", "exec:", "s3:"} {
		if len(text) < len(scheme) || lowerASCII(text[:len(scheme)]) != scheme {
			continue
		}
		rest = text[len(scheme):]
		afterPort := strings.TrimLeft(rest, "0123456789")
		if next := strings.TrimPrefix(afterPort, "/"); afterPort == rest || (next != "" && !strings.Contains(marks+spaces+`[]"'`, next[:1])) {
			return scheme, rest
		}
	}
	return "", text
}

// unsplitSeed returns the number of bytes at the start of list that must not be split. An exec:
// command takes the rest of the list, and a file: path may contain spaces.
func unsplitSeed(list string) int {
	scheme, rest := cutSeedSource(list)
	if scheme != "file:" && scheme != "exec:" {
		return 0
	}
	if end := strings.IndexAny(rest, marks+`]"`); scheme == "file:" && end >= 0 {
		return len(list) - len(rest) + end
	}
	return len(list)
}

func hasSeedCommand(list string) bool {
	return slices.ContainsFunc(parts(list, marks+spaces, maxList), func(p part) bool {
		scheme, _ := cutSeedSource(p.text)
		return scheme == "exec:"
	})
}

func hasBucket(conf *core.Gossip) bool {
	return slices.ContainsFunc(conf.Seeds, func(s core.SeedSource) bool { return s.Bucket != nil })
}

// readSeedSource reads an entry of join that names a seed source. It reports whether text is a seed
// source, valid or not.
func readSeedSource(d *decoder, v value, text string, conf *core.Gossip) bool {
	scheme, rest := cutSeedSource(text)
	rest = strings.TrimLeft(rest, spaces)
	at := v.atOffset(len(text) - len(rest))
	rest = strings.TrimRight(rest, spaces)
	var s core.SeedSource
	switch {
	case scheme == "" && (strings.HasPrefix(rest, "/") || strings.HasPrefix(rest, "./")):
		d.fail(v, CodeValue, fmt.Sprintf("write %q", "file:"+clip(rest)), "the path of an address file needs the prefix file:")
		return true
	case scheme == "":
		return false
	case rest == "":
		d.fail(at, CodeMissing, "write file:PATH, srv:NAME, exec:COMMAND or s3://BUCKET/OBJECT", "nothing follows %q", scheme)
	case scheme == "file:":
		s.File, _ = d.filePath(at, strings.TrimPrefix(rest, "//"))
		rest = s.File
	case scheme == "srv:":
		rest = lowerASCII(strings.TrimPrefix(rest, "//"))
		if _, why := hostnameProblem(rest); why != "" {
			d.fail(at, CodeValue, `write for example "srv:_roost._tcp.example.com"`, "%s can't be looked up: %s", quoted(rest), why)
		}
		s.SRV = rest
	case scheme == "exec:":
		s.Command = readSeedCommand(d, at, rest)
		s.Dir, _ = d.filePath(v, ".")
	default:
		s.Bucket = readBucket(d, at, rest)
	}
	s.Text = scheme + rest
	v.setEffective(s.Text)
	switch {
	case slices.ContainsFunc(conf.Seeds, func(other core.SeedSource) bool { return other.Text == s.Text }):
	case s.Bucket != nil && hasBucket(conf):
		d.fail(v, CodeConflict, "leave one of them out", "a cluster can use only one bucket")
	case len(conf.Seeds) == maxSeedSources:
		d.fail(v, CodeTooMany, "", "at most %d files, SRV names, commands and buckets are allowed", maxSeedSources)
	default:
		conf.Seeds = append(conf.Seeds, s)
	}
	return true
}

func readSeedCommand(d *decoder, v value, text string) []string {
	words, ok := d.splitCommand(v, text, "for a shell, write exec:sh -c '...'")
	switch {
	case !ok:
	case len(words) == 0 || words[0] == "":
		d.fail(v, CodeMissing, "", "the command is empty")
	default:
		d.atMost(v, len(words), maxArguments)
	}
	return words
}

// readBucket parses //BUCKET/OBJECT?region=R&endpoint=URL.
func readBucket(d *decoder, v value, text string) *core.BucketObject {
	const example = `write for example "s3://my-bucket/roost?region=eu-west-1&endpoint=https://s3.example.com"`
	o := &core.BucketObject{}
	bad := func(fix, why string) *core.BucketObject {
		d.fail(v, CodeValue, fix, "%s", why)
		return o
	}
	path, query, _ := strings.Cut(text, "?")
	path, slashes := strings.CutPrefix(path, "//")
	o.Bucket, o.Key, _ = strings.Cut(path, "/")
	switch {
	case strings.Contains(text, "@"):
		return bad("set $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY", "a bucket URL cannot contain credentials or @")
	case !slashes || len(o.Bucket) < 3 || len(o.Bucket) > 63 || nameOf(o.Bucket) != o.Bucket:
		return bad(example, "s3:// must be followed by the name of a bucket: 3 to 63 letters, digits, dots and hyphens")
	case o.Key == "" || strings.HasSuffix(o.Key, "/"):
		return bad(fmt.Sprintf("write for example %q", "s3://"+o.Bucket+"/"+clip(o.Key)+"roost"), "the name of the object is missing")
	case len(o.Key) > maxObjectName || strings.ContainsFunc(o.Key, unicode.IsSpace):
		return bad("", fmt.Sprintf("the name of the object must have at most %d bytes, and no spaces", maxObjectName))
	}
	for option := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, given, _ := strings.Cut(option, "=")
		given, _ = url.PathUnescape(given) // an error yields "", which is rejected below
		switch lowerASCII(name) {
		case "region":
			o.Region = given
			if given == "" || nameOf(given) != given {
				return bad(example, "a region can contain only letters, digits and hyphens")
			}
		case "endpoint":
			if !strings.Contains(given, "://") {
				given = "https://" + given
			}
			u, err := url.Parse(given)
			if err != nil || (u.Scheme != "https" && u.Scheme != "http") || u.Hostname() == "" || (u.Port() != "" && !isPort(u.Port())) ||
				len(u.Path) > 1 || u.RawQuery != "" || u.User != nil {
				return bad(example, "an endpoint must be https://HOST or http://HOST, with an optional port and no path")
			}
			o.Endpoint = u.Scheme + "://" + lowerASCII(u.Host)
		default:
			return bad(example, fmt.Sprintf("%s is not an option of a bucket; use region or endpoint", quoted(name)))
		}
	}
	return o
}
