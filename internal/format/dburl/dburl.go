// Package dburl takes the URLs of databases apart, with passwords as people type them.
//
// Guarantee: no error has a part of the URL, so that no password can be in it.
//
// Trap: a URL may be valid and still not be what was meant. Read by the letter, postgres://fn:p@ss/word@db/fn has the host ss.
package dburl

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// URL is the URL of a database, or what fnlb calls one: mysql://user:password@tcp(host:port)/database.
type URL struct {
	Scheme         string
	User, Password string // decoded
	Hosts          string // as written; there may be several, with commas between them
	Path           string // as written, with its slash
	Query          string // as written, without its question mark
	// Begin and End are where the password stands in the text. They are the same, and where the host begins, when there is none.
	Begin, End int
}

// maxText bounds a URL in bytes, because each @ in it may end the password. Tokens that clouds give as passwords have some 2,000.
const maxText = 16 << 10

// Problem is why a URL can't be read, and where in it.
type Problem struct {
	At        int // in bytes
	Text, Fix string
}

func (p *Problem) Error() string { return p.Text + ": " + p.Fix }

// Parse reads text. A password may hold any sign. It ends at the @ that a host, a database and parameters follow, and
// signs like %40 are decoded, as in any URL. A % that begins no such sign stands for itself.
func Parse(text string) (URL, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	u := URL{Scheme: scheme}
	start := len(text) - len(rest)
	if len(text) > maxText {
		return u, &Problem{start, "this is too long for the URL of a database", "write " + scheme + "://user:password@host:port/database"}
	}
	at, err := passwordEnd(scheme, rest)
	if err != nil {
		err.At += start
		return u, err
	}
	u.Begin, u.End = start+at+1, start+at+1
	u.Hosts, u.Path, u.Query = splitHosts(rest[at+1:])
	if at < 0 {
		return u, nil
	}
	user, password, has := strings.Cut(rest[:at], ":")
	if has {
		u.Begin, u.End = start+len(user)+1, start+at
	}
	if inBrackets(u.Hosts) { // as fnlb has it: no URL, so that nothing is decoded
		u.User, u.Password = user, password
		return u, nil
	}
	if u.User, err = decode(scheme, user); err != nil {
		err.At += start
		return u, err
	}
	if u.Password, err = decode(scheme, password); err != nil {
		err.At += u.Begin
		return u, err
	}
	return u, nil
}

// String is the URL with all signs of user and password encoded, as drivers want it.
func (u URL) String() string {
	text := u.Scheme + "://"
	switch {
	case u.Password != "":
		text += url.UserPassword(u.User, u.Password).String() + "@"
	case u.User != "":
		text += url.User(u.User).String() + "@"
	}
	text += u.Hosts + u.Path
	if u.Query != "" {
		text += "?" + u.Query
	}
	return text
}

// passwordEnd finds the @ that ends user and password, -1 when there are none. The first one that leaves a sound URL is it.
func passwordEnd(scheme, rest string) (int, *Problem) {
	var ends []int
	for at := -1; ; {
		if isUser(rest[:max(at, 0)]) && isSound(scheme, rest[at+1:]) {
			ends = append(ends, at)
		}
		next := strings.IndexByte(rest[at+1:], '@')
		if next < 0 {
			break
		}
		at += 1 + next
	}
	switch {
	case len(ends) == 0:
		return strictPasswordEnd(scheme, rest)
	case len(ends) > 1 && !onlyInParameters(rest[ends[0]+1:]):
		return 0, &Problem{ends[0] + 1, "it is not clear where the password ends", "write @ in the password or a parameter as %40"}
	}
	return ends[0], nil
}

// isUser reports whether text is a user, with or without a password: of both, only a password holds any sign.
func isUser(text string) bool {
	user, _, _ := strings.Cut(text, ":")
	return !strings.ContainsAny(user, "/?#")
}

// strictPasswordEnd finds the @ by the letter of RFC 3986, for URLs whose other parts are unusual.
func strictPasswordEnd(scheme, rest string) (int, *Problem) {
	end := strings.IndexAny(rest, "/?#")
	if scheme == "mysql" { // as its driver does it
		if at := strings.LastIndexByte(rest, '@'); areHosts(rest[at+1:]) {
			return at, nil // there is no database, which others say
		}
		end = strings.LastIndexByte(rest, '/')
	}
	if end < 0 {
		end = len(rest)
	}
	at := strings.LastIndexByte(rest[:end], '@')
	_, path, _ := splitHosts(rest[at+1:])
	if hosts := rest[at+1 : end]; areHosts(hosts) && (!strings.Contains(path, "@") || !strings.Contains(hosts, ":")) { // else a password may begin there
		return at, nil
	}
	return 0, &Problem{0, "this is no URL of a database", "write " + scheme + "://user:password@host:port/database, and signs like @ / # ? % in the password as %40 %2F %23 %3F %25"}
}

// isSound reports whether text is what can follow a password: hosts, a database, parameters.
func isSound(scheme, text string) bool {
	hosts, path, query := splitHosts(text)
	path = strings.TrimPrefix(path, "/")
	if !areHosts(hosts) || strings.ContainsAny(path, "@#:") || scheme == "mysql" && path == "" || !strings.HasPrefix(scheme, "etcd") && strings.Contains(path, "/") {
		return false
	}
	if query == "" {
		return !strings.HasSuffix(text, "?")
	}
	for p := range strings.SplitSeq(query, "&") {
		name, _, ok := strings.Cut(p, "=")
		if !ok || name == "" || strings.Trim(name, letters+"_.-") != "" {
			return false
		}
	}
	return !strings.Contains(query, "#")
}

const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

// splitHosts cuts hosts, path and query. What stands in brackets, as in unix(/run/mysqld.sock), is a host.
func splitHosts(text string) (hosts, path, query string) {
	end := 0
	if closed := strings.IndexByte(text, ')'); closed >= 0 && inBrackets(text[:closed+1]) {
		end = closed + 1
	}
	if i := strings.IndexAny(text[end:], "/?#"); i >= 0 {
		end += i
	} else {
		end = len(text)
	}
	path, query, _ = strings.Cut(text[end:], "?")
	return text[:end], path, query
}

// inBrackets reports whether text is an address as MySQL's driver has it: tcp(host:port).
func inBrackets(text string) bool {
	network, address, _ := strings.Cut(text, "(")
	address, ok := strings.CutSuffix(address, ")")
	return ok && strings.Trim(network, letters) == "" && !strings.ContainsAny(address, "()@ ")
}

func areHosts(text string) bool {
	if inBrackets(text) {
		return true
	}
	for host := range strings.SplitSeq(text, ",") {
		if isAddress(host) {
			continue
		}
		if i := strings.LastIndexByte(host, ':'); i >= 0 && !strings.HasSuffix(host, "]") {
			if strings.Trim(host[i+1:], "0123456789") != "" {
				return false
			}
			host = host[:i]
		}
		if inner, ok := strings.CutPrefix(host, "["); ok {
			if !isAddress(strings.TrimSuffix(inner, "]")) {
				return false
			}
			continue
		}
		if strings.ContainsFunc(host, func(r rune) bool { return r < utf8.RuneSelf && !strings.ContainsRune(letters+"-_.", r) }) {
			return false
		}
	}
	return true
}

func isAddress(text string) bool {
	a, err := netip.ParseAddr(text)
	return err == nil && strings.Trim(a.Zone(), letters+"%-_.") == "" // a zone may have any sign there
}

// onlyInParameters reports whether each @ of what follows a password stands in a parameter that may have one.
func onlyInParameters(text string) bool {
	_, _, query := splitHosts(text)
	for p := range strings.SplitSeq(query, "&") {
		if name, value, _ := strings.Cut(p, "="); strings.Contains(value, "@") && !slices.Contains(parameters, name) {
			return false
		}
	}
	return true
}

// parameters are those whose values may have an @: names and files. Nothing writes to it.
var parameters = []string{"user", "password", "host", "dbname", "database", "service", "servicefile", "passfile", "sslcert", "sslkey", "sslrootcert",
	"sslpassword", "application_name", "fallback_application_name", "options", "search_path", "krbsrvname", "krbspn", "ca", "cert", "key"}

// decode reads a name or a password. When some of its signs are encoded and others, which should be, are not, it could mean
// two things in PostgreSQL. In MySQL and etcd such a one was always decoded.
func decode(scheme, text string) (string, *Problem) {
	encoded, typed, raw := false, -1, strings.IndexAny(text, "@/?#")
	for i := 0; i < len(text); i++ {
		if text[i] != '%' {
			continue
		}
		if i+2 < len(text) && isHex(text[i+1]) && isHex(text[i+2]) {
			encoded = true
			if text[i:i+3] != "%25" && raw >= 0 && strings.HasPrefix(scheme, "p") {
				return "", errMixed(text, raw)
			}
			i += 2
		} else if typed < 0 {
			typed = i
		}
	}
	switch {
	case !encoded:
		return text, nil
	case typed >= 0:
		return "", errMixed(text, typed)
	}
	plain, err := url.PathUnescape(text)
	if err != nil { // checked above
		return text, nil
	}
	return plain, nil
}

func errMixed(text string, at int) *Problem {
	sign := text[at : at+1]
	return &Problem{at, "some signs of the password are encoded and others are not", "write " + sign + " as " + url.QueryEscape(sign)}
}

func isHex(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'f' || 'A' <= c && c <= 'F'
}
