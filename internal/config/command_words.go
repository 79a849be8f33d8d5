package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// commandWords reads a program and its arguments from a list or a single string.
func (d *decoder) commandWords(v value) (command []string) {
	if v.written() && v.n.Kind == yaml.ScalarNode && !isNull(v.n) {
		text, ok := d.text(v)
		if !ok {
			return nil
		}
		words, off, why := splitWords(text)
		switch {
		case why != "":
			fix := fmt.Sprintf("write [ sh, -c, %q ]", clip(text))
			if why == unclosedQuote {
				fix = ""
			}
			d.fail(v.atOffset(off), CodeValue, fix, "%s", why)
			return nil
		case len(words) > maxArguments:
			d.atMost(v, len(words), maxArguments)
			return nil
		}
		command = words
		v.clearEffective()
		v.setEffectiveList()
		for _, w := range words {
			value{effective: v.effectiveItem()}.setEffective(w)
		}
	} else {
		d.eachItem(v, maxArguments, func(v value) {
			v.kind = "text"
			if text, ok := d.text(v); ok {
				command = append(command, text)
			}
		})
	}
	switch {
	case d.hasErrorIn(v):
	case len(command) == 0 || command[0] == "":
		d.fail(v, CodeMissing, "write for example [ node, server.js ]", "the command is empty")
	case strings.ContainsRune(strings.Join(command, ""), 0):
		d.fail(v, CodeValue, "", "a command argument cannot contain a NUL byte")
	default:
		d.advise(v, CodeValue, commandAdvice(command))
		if d.env != nil {
			d.advise(v, CodeValue, argumentAdvice(v, command))
		}
	}
	return command
}

const unclosedQuote = "this quote is never closed"

// splitWords splits a command as Docker Compose does: at spaces, honoring shell quotes and
// backslashes. It rejects operators that need a shell, and returns their offset and the reason.
func splitWords(text string) (words []string, off int, why string) {
	var word []byte
	begun := false
	plain := true
	start := 0
	quote := byte(0)
	opened := 0
	end := func() bool {
		if begun && plain && slices.Contains([]string{"&&", "||", "|", "&", ";", "<", ">", ">>", "2>&1"}, string(word)) {
			off = start
			why = fmt.Sprintf("%q is shell syntax, but the command runs without a shell", word)
			return false
		}
		if begun {
			words = append(words, string(word))
		}
		word = nil
		begun = false
		plain = true
		return true
	}
	for i := 0; i < len(text); i++ {
		c := text[i]
		if !begun {
			start = i
		}
		switch {
		case quote == 0 && strings.IndexByte(spaces, c) >= 0:
			if !end() {
				return nil, off, why
			}
		case quote == 0 && (c == '\'' || c == '"'):
			quote = c
			opened = i
			begun = true
			plain = false
		case c == quote:
			quote = 0
		case c == '\\' && quote != '\'' && i+1 < len(text) && (quote == 0 || strings.IndexByte("\"\\$`", text[i+1]) >= 0):
			i++
			word = append(word, text[i])
			begun = true
			plain = false
		default:
			word = append(word, c)
			begun = true
		}
	}
	if quote != 0 {
		return nil, opened, unclosedQuote
	}
	if !end() {
		return nil, off, why
	}
	return words, 0, ""
}
