package config

import (
	"slices"
	"strings"
)

func (r *routeDraft) readMethods(d *decoder, v value) {
	r.http = append(r.http, reference{v, "methods"})
	var last string
	d.oneOrMore(d.splitList(v, maxList), maxList, func(v value) {
		if text, ok := d.text(v); ok {
			r.readMethod(d, v, text)
			last = text
		}
	})
	switch m := &r.rt.Match; {
	case len(m.Methods) > 0 || d.hasErrorIn(v):
	case last != "": // no alternative can be used, and an empty list would match every request
		m.Methods = []string{last}
	default:
		d.fail(v, CodeMissing, "list the methods, or leave the setting out for all methods", "no method is given")
	}
}

// readMethod reads a method, or alternatives such as POST|PUT. An alternative that no request can
// have is only a doubt, because the other alternatives still match.
func (r *routeDraft) readMethod(d *decoder, v value, text string) {
	if refusal, code := refusedMethod(text); refusal.problem != "" {
		d.fail(v, code, refusal.fix, "%s", refusal.problem)
		return
	}
	if !strings.ContainsAny(text, "|/") {
		v.setEffective(r.addMethod(d, v, text))
		return
	}
	for method := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == '|' || c == '/' }) {
		if refusal, code := refusedMethod(method); refusal.problem != "" {
			d.advise(v, code, refusal)
		} else {
			r.addMethod(d, v, method)
		}
	}
}

// addMethod adds a method, and returns it in upper case.
func (r *routeDraft) addMethod(d *decoder, v value, text string) string {
	method := strings.ToUpper(text)
	if !slices.Contains(standardMethods(), method) {
		d.advise(v, CodeValue, methodAdvice(method))
	}
	r.rt.Match.Methods = append(r.rt.Match.Methods, method)
	return method
}

// refusedMethod returns the reason why a route cannot have the method, or the zero advice.
func refusedMethod(text string) (advice, Code) {
	switch {
	case isOneOf(text, "*", "any", "all"):
		return doubt(quoted(text)+" is not a method", "leave methods out to match all methods"), CodeValue
	case !isToken(text):
		return doubt(quoted(text)+" is not a method", "write a list, as in [ GET, POST ]"), CodeValue
	case isOneOf(text, "connect"):
		return doubt("CONNECT is never forwarded", "leave it out").covered(), CodeForbidden
	}
	return advice{}, ""
}

func standardMethods() []string {
	return []string{"GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "TRACE", "PATCH"}
}

// methodAdvice reports a method that is not standard, and that no client is likely to send.
func methodAdvice(text string) advice {
	problem := "only requests with the literal method " + quoted(text) + " match"
	bare := strings.TrimPrefix(strings.Trim(text, "^$~*"), "METH_")
	switch {
	case text[0] == '!' || text == "NOT" || text == "EXCEPT":
		return mistake(problem, "methods cannot be negated; list the others, or give these methods an earlier route")
	case bare != text && bare != "":
		return mistake(problem, "write "+bare)
	case text == "TRACK": // a method of IIS, which is often blocked together with TRACE
	case nearest(text, standardMethods()) != "":
		return doubt(problem, didYouMean(text, standardMethods()))
	}
	return advice{}
}
