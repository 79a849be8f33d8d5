package config

// This file recognizes addresses, files and commands that are written as for another proxy.

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// trailingOption matches an option that nginx or HAProxy accepts after a path. It is read-only.
var trailingOption = regexp.MustCompile(` +(?:\w+=\S*|(?:main|combined|json|backup|down|check|mode|level)\b)[^/.]*$`)

// fileAdvice reports a path that includes more than the name of a file.
func fileAdvice(text string) advice {
	if strings.HasPrefix(text, "unix@") {
		return doubt("unix@ is a part of the file's name", "write only the path")
	}
	if option := trailingOption.FindString(text); option != "" {
		return doubt(quoted(strings.TrimSpace(option))+" is a part of the file's name", "write only the path")
	}
	if a := variableAdvice(text); a.problem != "" {
		return a
	}
	return semicolonAdvice(text)
}

// weightSuffix matches the weight in a node's short form. It is read-only.
var weightSuffix = regexp.MustCompile(`\*[\d.]+$`)

// socketAdvice is like fileAdvice, for the address of a unix socket.
func socketAdvice(path string) advice {
	switch {
	case strings.HasSuffix(path, ":") || strings.Contains(path, ":/"):
		return doubt("the colon and the text after it are a part of the socket's path", "write only the path, and use rewrite in the route to change the request's path")
	case weightSuffix.MatchString(path):
		return doubt("the * is a part of the socket's path, not a weight", "write { address: unix:PATH, weight: NUMBER }")
	}
	return fileAdvice(path)
}

// accessLogAdvice reports a destination or format that is read as the name of a file.
func accessLogAdvice(text string) advice {
	problem := "the log is written to a file named " + quoted(text)
	switch {
	case isOneOf(text, "syslog", "journal", "journald", "console") || strings.HasPrefix(text, "syslog:"):
		return doubt(problem, "write stdout, which systemd and containers collect")
	case isOneOf(text, "discard"):
		return doubt(problem, "write off")
	case isOneOf(text, "json", "combined", "common", "main"):
		return doubt(problem, "write stdout or a path; the format is always JSON")
	}
	return advice{}
}

// commandAdvice reports a command that needs a shell, or that was meant to turn the command off.
func commandAdvice(command []string) advice {
	name, _, assigns := strings.Cut(command[0], "=")
	switch {
	case assigns && isVariable(name):
		return doubt("the assignment to "+clip(name)+" is read as the program, because the command runs without a shell", "begin the command with env")
	case len(command) == 1 && isOneOf(command[0], "off", "none", "no"):
		return doubt(quoted(command[0])+" is read as the name of a program", `write "true" for a command that does nothing`)
	}
	return advice{}
}

// argumentAdvice reports a variable in the arguments of a command that is not a shell's script.
func argumentAdvice(v value, command []string) advice {
	runsScript := func(word string) bool { return isOneOf(filepath.Base(word), "sh", "bash", "dash", "ash", "zsh") }
	if slices.ContainsFunc(command, runsScript) {
		return advice{}
	}
	words := []string{typedText(v)}
	for _, n := range v.n.Content {
		words = append(words, typedText(value{n: n}))
	}
	return shellVariableAdvice(strings.Join(words, " "))
}

// upgradeAdvice reports a protocol that was probably meant as WebSocket.
func upgradeAdvice(text string) advice {
	if isOn(text) || isOneOf(text, "ws", "wss", "websockets") || strings.ContainsAny(text, "$|") {
		return doubt("only the literal protocol "+quoted(text)+" is allowed", "write websocket, or a list of protocols")
	}
	return advice{}
}

const weightFix = "write the weight after a star, as in 10.0.0.11:8080*5"

// addressHint explains an address that has the prefix or the options of another proxy. No such address
// is valid.
func addressHint(text string, use purpose) (a advice, ok bool) {
	for _, prefix := range []string{"unix//", "unix@/", "http://unix:/"} {
		if path, ok := strings.CutPrefix(text, prefix); ok && !strings.Contains(path, "@") {
			return doubt("a unix socket path needs the prefix unix:", fmt.Sprintf("write %q", "unix:/"+clip(path))), true
		}
	}
	words := strings.Fields(text)
	if len(words) < 2 || strings.ContainsAny(text, "@,") {
		return advice{}, false
	}
	has := func(prefixes ...string) bool {
		return slices.ContainsFunc(words[1:], func(w string) bool {
			return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(w, p) })
		})
	}
	a.problem = "an address cannot have options"
	switch {
	case use == forListening && has("ssl"):
		a.fix = "write only the address, and tls: true in the listener"
	case use == forDialling && has("weight"):
		a.fix = weightFix
	case use == forDialling && has("backup"):
		a.fix = foreignHint("backup")
	case words[0] == "server" || has("default_server", "http2", "proxy_protocol", "check", "max_", "maxconn", "fail_timeout"):
		a.fix = "write only the address, as in 10.0.0.11:8080"
	}
	return a, a.fix != ""
}
