package changes

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/rate"
)

// appendRouteSettings appends the settings by which a route matches, restricts, answers or changes
// requests. bodies caches the results of contentText, because many routes may respond with one file.
func appendRouteSettings(s []setting, r *core.Route, bodies map[string]string) []setting {
	m := &r.Match
	hosts := any(m.Hosts)
	if len(m.Hosts) == 1 {
		hosts = m.Hosts[0]
	}
	var keys []string
	for i := range r.Keys {
		keys = append(keys, keyText(&r.Keys[i]))
	}
	var respond, redirect, rewrite string
	if reply := r.Reply; reply != nil {
		if reply.Location != nil {
			redirect = fmt.Sprintf("%s (%d)", reply.Location.Text, reply.Status)
		}
		if reply.Location == nil || reply.Type+reply.Body != "" {
			if _, known := bodies[reply.Body]; !known {
				bodies[reply.Body] = contentText(reply.Body)
			}
			respond = strings.TrimSpace(fmt.Sprintf("%d %s %s", reply.Status, reply.Type, bodies[reply.Body]))
		}
	}
	if r.Rewrite != nil {
		rewrite = r.Rewrite.Text
	}
	paths := pathsText(m)
	if m.HasRegexps() {
		paths = pathsText(&core.Match{})
	}
	s = append(s, custom("match.host", hosts), custom("match.path", paths), custom("match.path_regex", regexpTexts(m)),
		custom("match.headers", conditions(m.Fields)), custom("match.query", conditions(m.Query)), custom("match.json", memberConditions(m.JSON)),
		custom("key", strings.Join(keys, ", ")),
		custom("key.verify", verifiers(r)),
		custom("rate", ratesText(r.Rates)), custom("respond", respond), custom("redirect", redirect), custom("rewrite", rewrite))
	return appendHeaderSettings(s, &r.Headers)
}

func appendHeaderSettings(s []setting, h *core.HeaderRules) []setting {
	return append(s, custom("request_headers", headerTexts(h.Request)), custom("response_headers", headerTexts(h.Response)))
}

// verifiers returns the fingerprints of the public keys and secrets that verify a route's JWTs.
func verifiers(r *core.Route) (fingerprints []string) {
	for i := range r.Keys {
		for _, op := range r.Keys[i].Ops {
			if keys, ok := op.Verify.(interface{ Fingerprint() string }); ok {
				fingerprints = append(fingerprints, keys.Fingerprint())
			}
		}
	}
	return slices.Compact(fingerprints)
}

func keyText(k *core.KeyProgram) string {
	text := k.Text
	if k.Regexp != nil {
		text += fmt.Sprintf(" by %v", k.Regexp)
	}
	if k.Decode {
		text += ", decoded"
	}
	if k.DecodeNames {
		text += ", with decoded segments"
	}
	if k.RefusesEscapes {
		text += ", without escapes"
	}
	if k.Lower {
		text += ", in lower case"
	}
	for i := range k.Ops {
		if op := &k.Ops[i]; op.From == core.FromJWT {
			if text += fmt.Sprintf(" of the token in %s%s", op.Field, op.Token.Name); op.Verify == nil {
				text += ", unverified"
			}
		}
	}
	return text
}

func ratesText(rates []core.Rate) string {
	var texts []string
	for _, r := range rates {
		texts = append(texts, rate.Describe(r))
	}
	return strings.Join(texts, ", ")
}

func pathsText(m *core.Match) string {
	if len(m.Paths) == 1 {
		return m.Paths[0].Text
	}
	var texts []string
	for _, p := range m.Paths {
		texts = append(texts, p.Text)
	}
	return valueText(texts)
}

func regexpTexts(m *core.Match) (texts []string) {
	for _, p := range m.Paths {
		if p.Regexp != nil {
			texts = append(texts, p.Regexp.Source)
		}
	}
	return texts
}

func conditions(fields []core.FieldMatch) (texts []string) {
	for _, f := range fields {
		text := f.Name + "=" + f.Exact
		if f.Absent {
			text = "!" + strings.TrimSuffix(text, "=")
		}
		texts = append(texts, text)
	}
	return texts
}

func memberConditions(members []core.MemberMatch) (texts []string) {
	for _, m := range members {
		var alternatives []string
		for _, v := range m.Values {
			alternatives = append(alternatives, strconv.Quote(v))
		}
		if m.Any {
			alternatives = append(alternatives, "any")
		}
		if m.Absent {
			alternatives = append(alternatives, "absent")
		}
		texts = append(texts, m.Path+"="+strings.Join(alternatives, "|"))
	}
	return texts
}

// headerTexts describes header rules. Values appear as fingerprints, because they may be
// credentials for the nodes.
func headerTexts(rules []core.HeaderRule) (texts []string) {
	for _, rule := range rules {
		text := rule.Name
		if rule.Append {
			text = "+" + text
		}
		if len(rule.Values) == 0 {
			texts = append(texts, "-"+text)
			continue
		}
		h := sha256.New()
		for _, v := range rule.Values {
			fmt.Fprintf(h, "%q", v.Text)
		}
		texts = append(texts, fmt.Sprintf("%s(%x)", text, h.Sum(nil)[:4]))
	}
	return texts
}

func contentText(content string) string {
	if content == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(content))
	return fmt.Sprintf("%d bytes (%x)", len(content), sum[:4])
}
