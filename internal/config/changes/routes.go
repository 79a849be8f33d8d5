package changes

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/rate"
)

// routeActions appends the settings by which a route restricts, answers or changes requests.
func routeActions(s []setting, r *core.Route) []setting {
	var respond, redirect, rewrite string
	if reply := r.Reply; reply != nil {
		if reply.Location != nil {
			redirect = fmt.Sprintf("%s (%d)", reply.Location.Text, reply.Status)
		}
		if reply.Location == nil || reply.Type+reply.Body != "" {
			respond = strings.TrimSpace(fmt.Sprintf("%d %s %s", reply.Status, reply.Type, contentText(reply.Body)))
		}
	}
	if r.Rewrite != nil {
		rewrite = r.Rewrite.Text
	}
	return appendSettings(s, "match.query", conditions(r.Match.Query), "allow", r.Allow, "rate", ratesText(r.Rates), "respond", respond, "redirect", redirect, "rewrite", rewrite,
		"request_headers", headerTexts(r.Headers.Request), "response_headers", headerTexts(r.Headers.Response))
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
	return fmt.Sprint(texts)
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
