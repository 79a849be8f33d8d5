package config

import (
	"errors"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/format/dburl"
)

// databases lists the URL schemes of shared stores. It is read-only.
var databases = []string{"postgres", "postgresql", "mysql", "etcd", "etcds"}

// shared reports whether a store is a database that balancers share.
func shared(store string) bool { return strings.Contains(store, "://") }

// KeepsDefault reports whether cfg uses the default store, the SQLite file in the state directory.
func KeepsDefault(cfg *core.Config) bool {
	return cfg.State != "" && cfg.Store == filepath.Join(cfg.State, databaseName)
}

// readStore reads the store setting.
func (f *configDraft) readStore(d *decoder, v value) {
	if d.collect != nil {
		return
	}
	text := "sqlite"
	stateless := f.cfg.State == ""
	if v.written() {
		var ok bool
		if text, ok = d.text(v); !ok {
			return
		}
	} else if stateless {
		text = "memory"
	}
	if strings.Contains(strings.ToLower(text), "password=") && !shared(text) {
		v.clearEffective()
		d.fail(v, CodeValue, "write postgres://user:password@host/database", "this is neither a file nor a URL")
		return
	}
	if scheme, _, ok := strings.Cut(text, ":"); ok && !strings.Contains(scheme, "/") {
		f.readDatabase(d, v, scheme, text)
		return
	}
	if stateless && text != "memory" && !d.hasErrorIn(f.stateAt) {
		d.fail(v, CodeConflict, "write memory, or the URL of a database", "with state: off there is no directory for the database")
		return
	}
	switch {
	case text == "memory":
		f.cfg.Store = text
	case text == "sqlite":
		f.cfg.Store = filepath.Join(f.cfg.State, databaseName)
	case strings.Contains(text, "/"):
		text, _ = d.filePath(v, text)
		f.cfg.Store = text
	default:
		fix := didYouMean(text, []string{"memory", "sqlite"})
		if fix == "" {
			fix = "for a file, write the full path"
		}
		d.fail(v, CodeUnknown, fix, "%s is not memory, sqlite, the path of a database, or a URL", quoted(text))
	}
	v.setEffective(text)
}

// readDatabase reads the URL of a shared store. It checks only the basics; the store's package
// reports other errors when it opens the URL. Diagnostics do not quote the URL, which may contain a
// password.
func (f *configDraft) readDatabase(d *decoder, v value, scheme, text string) {
	v.clearEffective()
	u, err := dburl.Parse(text)
	problem, unclear := errors.AsType[*dburl.Problem](err)
	rest := u // net/url supports only one host
	rest.Hosts = "host"
	switch {
	case !slices.Contains(databases, scheme):
		if strings.Contains(scheme, "@") || (strings.Contains(text, "@") && !strings.Contains(text, "://")) {
			d.fail(v, CodeUnknown, "write for example postgres://user:password@host/database", "this is not a valid URL")
			return
		}
		fix := didYouMean(scheme, databases)
		if strings.HasPrefix(scheme, "sqlite") {
			fix = "for a SQLite database, write only the path"
		}
		d.fail(v, CodeUnknown, fix, "%s is not a supported shared database; use postgres, mysql or etcd", quoted(scheme))
	case !strings.HasPrefix(text[len(scheme):], "://"):
		d.fail(v, CodeValue, "", "the URL must begin with %s://", scheme)
	case unclear:
		d.fail(v.atOffset(problem.At), CodeValue, problem.Fix, "%s", problem.Text)
	case scheme == "mysql" && (u.Hosts == "" || strings.Trim(u.Path, "/") == ""):
		d.fail(v, CodeMissing, "write mysql://user:password@host:3306/database", "the URL has no host, or no database")
	case strings.HasPrefix(scheme, "etcd") && u.Hosts == "":
		d.fail(v, CodeMissing, "write etcd://host:2379", "the URL has no host")
	case strings.HasPrefix(scheme, "postgres") && !isURL(rest.String()):
		d.fail(v.atOffset(u.End), CodeValue, "write a % in the database name or a parameter as %25", "this is not a valid URL")
	case parameter.MatchString(text):
		d.fail(v, CodeValue, "write user:password@ before the host", "the password is in a URL parameter, where it would not be redacted")
	default:
		f.cfg.Store = text
		if u.Begin == u.End {
			v.setEffective(text)
			return
		}
		// Loading the effective configuration without this variable fails with a clear error.
		v.setEffective(text[:u.Begin] + "\x00" + text[u.End:])
		if v.effective != nil {
			v.effective.Value = strings.Replace(v.effective.Value, "\x00", "${STORE_PASSWORD}", 1)
			v.addComment("the password is not shown")
		}
	}
}

// WithoutPassword returns a Config.Store value without its password, for display.
func WithoutPassword(store string) string {
	if !shared(store) {
		return store
	}
	u, err := dburl.Parse(store)
	if err != nil { // cannot happen for a validated configuration
		return u.Scheme + "://"
	}
	if u.Begin < u.End {
		return store[:u.Begin-1] + store[u.End:]
	}
	return store
}

func isURL(text string) bool {
	_, err := url.Parse(text)
	return err == nil
}

// passwords match possible secrets in a configuration line. The slice is read-only. It covers:
//   - the value of a password parameter;
//   - the text between the user and the last @ of a URL, or of something that resembles one;
//   - the text after the user in a database URL without an @;
//   - the text before an @ in a node's address;
//   - tokens in the user or query of an HTTP URL.
var passwords = []*regexp.Regexp{
	regexp.MustCompile(`(?i:password|passwd|pwd)\s*=(.*)`),
	regexp.MustCompile(`(?:(?i:postgres|postgresql|pgx|mysql|mariadb|etcds?|https?):/*|//)[^:@]*:(.*)@`),
	regexp.MustCompile(`(?:^\s*|store:\s*)["']?[\w.-]+:((?:[^/\s]|/[^/]).*)@`),
	regexp.MustCompile(`(?i:postgres|postgresql|pgx|mysql|mariadb|etcds?)://[^:@/\s]*:([^@\s]*)`),
	regexp.MustCompile(`[\s"'\[,=][\w.-]+:([^/@\s"'][^@\s"']*)@`),
	regexp.MustCompile(`(?i:https?):/+([^/\s"':]+)@`),
	regexp.MustCompile(`(?i:https?:/[^\s"'?]*\?|[?&]\w*(?:token|secret)=)([^\s"']*)`),
}

// parameter matches a password passed as a URL parameter.
var parameter = regexp.MustCompile(`(?i)[?&][a-z]*password=`)

// port matches a port number, to distinguish host:port from user:password.
var port = regexp.MustCompile(`^\d{0,5}(?:[/?,"'}\]]|$)`)

// hidePasswords masks passwords in a line shown with a diagnostic. It preserves their length, so
// that the caret stays aligned.
func hidePasswords(line string) string {
	for i, re := range passwords {
		var b strings.Builder
		done := 0
		for _, at := range re.FindAllStringSubmatchIndex(line, -1) {
			from, to := at[2], at[3]
			if i == 3 && port.MatchString(line[from:to]) {
				continue
			}
			b.WriteString(line[done:from])
			b.WriteString(strings.Repeat("*", utf8.RuneCountInString(line[from:to])))
			done = to
		}
		b.WriteString(line[done:])
		line = b.String()
	}
	return line
}
