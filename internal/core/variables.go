package core

import (
	"slices"
	"strconv"
	"strings"
)

// Variable is one use of an environment variable in the configuration. Any variable may hold a
// secret, so texts for operators show its name instead of its value.
type Variable struct {
	Name    string
	Value   Secret
	Setting string // path of the setting, such as routes[0].rewrite
}

// Variables is a list of uses of environment variables.
type Variables []Variable

// DistinctLength is the length from which a text is unlikely to equal a variable's value by chance.
const DistinctLength = 6

// In returns the variables in settings whose path contains name.
func (vs Variables) In(name string) (in Variables) {
	for _, v := range vs {
		if strings.Contains(v.Setting, name) {
			in = append(in, v)
		}
	}
	return in
}

// Distinct returns the variables whose values can be recognized in any text.
func (vs Variables) Distinct() Variables {
	return slices.DeleteFunc(slices.Clone(vs), func(v Variable) bool { return len(v.Value) < DistinctLength })
}

// Hide replaces the values in text with ${NAME}, ignoring case. It also finds a value that is
// escaped as by %q, and the longer parts of a list or URL. A short value must be a whole word.
func (vs Variables) Hide(text string) string {
	if len(vs) == 0 || text == "" {
		return text
	}
	forms := vs.formsIn(strings.ToLower(text))
	var b strings.Builder
	for i := 0; i < len(text); {
		k := slices.IndexFunc(forms, func(f valueForm) bool { return f.isAt(text, i) })
		if k < 0 {
			b.WriteByte(text[i])
			i++
			continue
		}
		b.WriteString(forms[k].shown)
		i += len(forms[k].text)
	}
	return b.String()
}

// valueForm is a way in which a variable may appear in a text.
type valueForm struct{ text, shown string }

// formsIn returns the forms that occur in a lower-case text, the longest first.
func (vs Variables) formsIn(text string) (forms []valueForm) {
	seen := map[valueForm]bool{}
	for _, v := range vs {
		value := strings.TrimSpace(string(v.Value))
		name := "${" + v.Name + "}"
		quoted := strconv.Quote(value)
		texts := []string{name, value, quoted[1 : len(quoted)-1]} // the name is already hidden, and stays
		for item := range strings.FieldsFuncSeq(value, func(r rune) bool { return r <= ' ' || strings.ContainsRune(",;:=/", r) }) {
			if len(item) >= DistinctLength {
				texts = append(texts, item)
			}
		}
		for _, t := range texts {
			f := valueForm{t, name}
			if t != "" && !seen[f] && strings.Contains(text, strings.ToLower(t)) {
				forms = append(forms, f)
			}
			seen[f] = true
		}
	}
	slices.SortStableFunc(forms, func(a, b valueForm) int { return len(b.text) - len(a.text) })
	return forms
}

func (f valueForm) isAt(text string, i int) bool {
	end := i + len(f.text)
	if end > len(text) || !strings.EqualFold(text[i:end], f.text) {
		return false
	}
	joined := func(at int) bool { return at > 0 && at < len(text) && isAlnum(text[at-1]) && isAlnum(text[at]) }
	return len(f.text) >= DistinctLength || (!joined(i) && !joined(end))
}

func isAlnum(c byte) bool { return ('0' <= c && c <= '9') || ('a' <= c|0x20 && c|0x20 <= 'z') }
