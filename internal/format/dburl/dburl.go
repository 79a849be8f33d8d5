// Package dburl parses database URLs, including those with unescaped special characters in the
// password. Its errors never quote the URL, so they cannot leak a password.
//
// Strict parsing is not enough, because a URL can be valid and still not mean what the user
// intended. Parsed strictly, postgres://fn:p@ss/word@db/fn has the host ss.
package dburl

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

// URL is a parsed database URL. It also covers fnlb's form,
// mysql://user:password@tcp(host:port)/database.
type URL struct {
	Scheme         string
	User, Password string // decoded
	Hosts          string // as written; may list several hosts, separated by commas
	Path           string // as written, with the leading slash
	Query          string // as written, without the question mark
	// Begin and End are the byte offsets of the password in the text. If there is no password, both
	// are the offset of the host.
	Begin, End int
}

// maxText is the maximum length of a URL in bytes. It bounds the parsing work, since each @ may end
// the password. Cloud providers' password tokens have about 2,000 bytes.
const maxText = 16 << 10

// Problem describes why a URL cannot be parsed, and where.
type Problem struct {
	At        int // byte offset in the URL
	Text, Fix string
}

func (p *Problem) Error() string { return p.Text + ": " + p.Fix }

// Parse parses a database URL. The password may contain any character; it ends at the @ that is
// followed by a valid host, database and parameters. Escapes such as %40 are decoded as in any URL.
// A % that does not start an escape is taken literally.
func Parse(text string) (URL, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	u := URL{Scheme: scheme}
	start := len(text) - len(rest)
	if len(text) > maxText {
		return u, &Problem{start, "the database URL is too long", "write " + scheme + "://user:password@host:port/database"}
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
	if inBrackets(u.Hosts) { // fnlb's form is not a URL, so nothing is decoded
		u.User = user
		u.Password = password
		return u, nil
	}
	u.User, err = decode(scheme, user)
	if err != nil {
		err.At += start
		return u, err
	}
	u.Password, err = decode(scheme, password)
	if err != nil {
		err.At += u.Begin
		return u, err
	}
	return u, nil
}

// String returns the URL with the user and password escaped, as drivers require.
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

// passwordEnd returns the index of the @ that ends the user and password, or -1 if there are none.
// It picks the first @ that leaves a well-formed URL.
func passwordEnd(scheme, rest string) (int, *Problem) {
	var ends []int
	for at := -1; ; {
		if isUser(rest[:max(at, 0)]) && isWellFormed(scheme, rest[at+1:]) {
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

// isUser reports whether text is a valid user with an optional password. Only the password may
// contain arbitrary characters.
func isUser(text string) bool {
	user, _, _ := strings.Cut(text, ":")
	return !strings.ContainsAny(user, "/?#")
}

// strictPasswordEnd finds the @ strictly according to RFC 3986. It is the fallback for URLs whose
// other parts are unusual.
func strictPasswordEnd(scheme, rest string) (int, *Problem) {
	end := strings.IndexAny(rest, "/?#")
	if scheme == "mysql" { // follow the MySQL driver's rules
		if at := strings.LastIndexByte(rest, '@'); areHosts(rest[at+1:]) {
			return at, nil // the database is missing; callers report that
		}
		end = strings.LastIndexByte(rest, '/')
	}
	if end < 0 {
		end = len(rest)
	}
	at := strings.LastIndexByte(rest[:end], '@')
	_, path, _ := splitHosts(rest[at+1:])
	// If the path has an @ and the hosts have a colon, the colon may start a password.
	if hosts := rest[at+1 : end]; areHosts(hosts) && (!strings.Contains(path, "@") || !strings.Contains(hosts, ":")) {
		return at, nil
	}
	return 0, &Problem{0, "this is not a valid database URL", "write " + scheme + "://user:password@host:port/database, and characters like @ / # ? % in the password as %40 %2F %23 %3F %25"}
}

// isWellFormed reports whether text is a well-formed remainder after a password: hosts, database
// and parameters.
func isWellFormed(scheme, text string) bool {
	hosts, path, query := splitHosts(text)
	path = strings.TrimPrefix(path, "/")
	if !areHosts(hosts) || strings.ContainsAny(path, "@#:") || (scheme == "mysql" && path == "") || (!strings.HasPrefix(scheme, "etcd") && strings.Contains(path, "/")) {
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

// splitHosts splits text into hosts, path and query. Text in parentheses, as in
// unix(/run/mysqld.sock), belongs to the host.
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

// inBrackets reports whether text is an address in the MySQL driver's form, such as tcp(host:port).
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
	return err == nil && strings.Trim(a.Zone(), letters+"%-_.") == "" // netip allows any character in a zone
}

// onlyInParameters reports whether every @ in the query of text is in a parameter that may contain
// one.
func onlyInParameters(text string) bool {
	_, _, query := splitHosts(text)
	for p := range strings.SplitSeq(query, "&") {
		if name, value, _ := strings.Cut(p, "="); strings.Contains(value, "@") && !slices.Contains(parameters, name) {
			return false
		}
	}
	return true
}

// parameters lists the parameters whose values may contain an @: names and file paths. It is
// read-only.
var parameters = []string{"user", "password", "host", "dbname", "database", "service", "servicefile", "passfile", "sslcert", "sslkey", "sslrootcert",
	"sslpassword", "application_name", "fallback_application_name", "options", "search_path", "krbsrvname", "krbspn", "ca", "cert", "key"}

// decode unescapes a user name or password. For PostgreSQL, a mix of escaped and unescaped special
// characters is rejected as ambiguous. For MySQL and etcd such text has always been decoded, and
// still is.
func decode(scheme, text string) (string, *Problem) {
	encoded := false
	typed := -1
	raw := strings.IndexAny(text, "@/?#")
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
	if err != nil { // cannot happen: the escapes were checked above
		return text, nil
	}
	return plain, nil
}

func errMixed(text string, at int) *Problem {
	sign := text[at : at+1]
	return &Problem{at, "some characters of the password are percent-encoded and others are not", "write " + sign + " as " + url.QueryEscape(sign)}
}

func isHex(c byte) bool {
	return ('0' <= c && c <= '9') || ('a' <= c && c <= 'f') || ('A' <= c && c <= 'F')
}
