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
		if !d.prepareCommand(v) {
			return nil
		}
		text, ok := d.text(v)
		if !ok {
			return nil
		}
		words, ok := d.splitCommand(v, text, d.shellFix(text))
		if !ok || !d.atMost(v, len(words), maxArguments) {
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

// shellFix returns the edit that makes a shell run a command.
func (d *decoder) shellFix(text string) string {
	text = strings.Trim(text, spaces)
	switch {
	case d.flags != nil:
		return "for a shell, write sh -c '...'"
	case strings.Contains(text, "\n") || clip(text) != text:
		return `for a shell, write [ sh, -c, "..." ]`
	}
	return fmt.Sprintf("write [ sh, -c, %q ]", text)
}

// splitCommand splits text, which begins at v.off in the value of v, or reports why it cannot. shellFix is the
// remedy for an operator.
func (d *decoder) splitCommand(v value, text, shellFix string) (words []string, ok bool) {
	words, err := splitWords(text)
	if err.fault == noFault {
		return words, true
	}
	// Variables shift the offset, so the fault is located in the text as it is written.
	written := v.n.Value[min(v.off, len(v.n.Value)):]
	_, inWritten := splitWords(written)
	at := v
	isInVariable := false
	switch {
	case strings.HasPrefix(written, text[:err.off+1]):
		at = d.atSource(v, v.off+err.off)
	case inWritten.fault == err.fault:
		at = d.atSource(v, v.off+inWritten.off)
	default:
		isInVariable = true
	}
	fail := func(fix, format string, args ...any) {
		if isInVariable {
			fix = "it comes from a variable, so write the command as a list, or put the variable in quotes"
		}
		d.fail(at, CodeValue, fix, format, args...)
	}
	switch err.fault {
	case unclosedQuote:
		fail("", "this quote is never closed")
	case shellOperator:
		d.fail(at, CodeValue, shellFix, "%q is shell syntax, but the command runs without a shell", err.operator)
	case shellComment:
		escape := `\#`
		if v.n.Style&yaml.DoubleQuotedStyle != 0 {
			escape = `\\#`
		}
		fail("remove the comment, or write "+escape+" if it begins an argument", "# begins a comment in a shell, but the command runs without a shell")
	case spaceAfterBackslash:
		fail("end the line directly after it, or remove it; put an argument in quotes if its space is intended", "this backslash continues no line, because a space follows it")
	case finalBackslash:
		fail("remove it, or double it if it is part of an argument", "nothing follows this backslash")
	}
	return nil, false
}

// wordFault is a reason why a text is not a command.
type wordFault uint8

const (
	noFault wordFault = iota
	unclosedQuote
	shellOperator
	shellComment        // an unquoted # begins a word
	spaceAfterBackslash // an escaped space begins a word or ends a line, which is nearly always a broken continuation
	finalBackslash
)

// wordError describes the first fault in a command. Its zero value means that there is none.
type wordError struct {
	fault    wordFault
	off      int
	operator string // for shellOperator
}

// splitWords splits a command at white space, and reads quotes, backslashes and continued lines as a shell does
// (POSIX, 2.2). Unlike in a shell, a line break only ends a word, and nothing is expanded.
func splitWords(text string) (words []string, err wordError) {
	var word []byte
	begun := false
	plain := true
	start := 0
	quote := byte(0)
	opened := 0
	end := func() bool {
		if begun && plain && slices.Contains([]string{"&&", "||", "|", "&", ";", "<", ">", ">>", "2>&1"}, string(word)) {
			err = wordError{fault: shellOperator, off: start, operator: string(word)}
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
		rest := text[i+1:]
		if !begun {
			start = i
		}
		switch {
		case quote == 0 && strings.IndexByte(spaces, c) >= 0:
			if !end() {
				return nil, err
			}
		case quote == 0 && (c == '\'' || c == '"'):
			quote = c
			opened = i
			begun = true
			plain = false
		case quote != 0 && c == quote:
			quote = 0
		case c == '#' && !begun:
			return nil, wordError{fault: shellComment, off: i}
		case c == '\\' && quote != '\'' && lineBreakSize(rest) > 0:
			i += lineBreakSize(rest)
		case c == '\\' && quote == 0 && rest == "":
			return nil, wordError{fault: finalBackslash, off: i}
		case c == '\\' && quote == 0 && strings.IndexByte(blanks, rest[0]) >= 0 && (!begun || isLineEnd(rest)):
			return nil, wordError{fault: spaceAfterBackslash, off: i}
		case c == '\\' && quote != '\'' && rest != "" && (quote == 0 || strings.IndexByte("\"\\$`", rest[0]) >= 0):
			i++
			word = append(word, rest[0])
			begun = true
			plain = false
		default:
			word = append(word, c)
			begun = true
		}
	}
	if quote != 0 {
		return nil, wordError{fault: unclosedQuote, off: opened}
	}
	if !end() {
		return nil, err
	}
	return words, wordError{}
}

// lineBreakSize returns the size of the line break at the start of text, or 0. A flag or a variable may have CRLF.
func lineBreakSize(text string) int {
	switch {
	case strings.HasPrefix(text, "\n"):
		return 1
	case strings.HasPrefix(text, "\r\n"):
		return 2
	}
	return 0
}

// isLineEnd reports whether the first line of text is blank.
func isLineEnd(text string) bool {
	text = strings.TrimLeft(text, blanks)
	return text == "" || lineBreakSize(text) > 0
}
