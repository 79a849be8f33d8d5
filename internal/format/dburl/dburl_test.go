package dburl

import (
	"errors"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"roost/internal/testkit/seedtest"
)

func TestPasswordIsParsedAsTyped(t *testing.T) {
	for text, want := range map[string]URL{
		"postgres://u:p@ss@host/db":                                      {User: "u", Password: "p@ss", Hosts: "host", Path: "/db"},
		"postgres://u:p@ss/w%rd:#1?&=x@10.0.0.1:5432/db?sslmode=disable": {User: "u", Password: "p@ss/w%rd:#1?&=x", Hosts: "10.0.0.1:5432", Path: "/db", Query: "sslmode=disable"},
		"postgres://u:p%40ss%2Fw%25rd@a:1,b:2/db":                        {User: "u", Password: "p@ss/w%rd", Hosts: "a:1,b:2", Path: "/db"},
		"postgres://u:100%sure@host/db":                                  {User: "u", Password: "100%sure", Hosts: "host", Path: "/db"},
		"postgres://u:p@ss100%25sure@host/db":                            {User: "u", Password: "p@ss100%sure", Hosts: "host", Path: "/db"},
		"postgres://u:12/34@host/db":                                     {User: "u", Password: "12/34", Hosts: "host", Path: "/db"},
		"postgres://u:a+b@[::1]:5432/db":                                 {User: "u", Password: "a+b", Hosts: "[::1]:5432", Path: "/db"},
		"postgres://u@server:pw@host/db":                                 {User: "u@server", Password: "pw", Hosts: "host", Path: "/db"},
		"postgres://u:pw@host/db?application_name=roost@lb1":             {User: "u", Password: "pw", Hosts: "host", Path: "/db", Query: "application_name=roost@lb1"},
		"postgres://u:pw@host/db?sslrootcert=/run/roost@1.service/ca":    {User: "u", Password: "pw", Hosts: "host", Path: "/db", Query: "sslrootcert=/run/roost@1.service/ca"},
		"postgres://host:5432/db?user=u":                                 {Hosts: "host:5432", Path: "/db", Query: "user=u"},
		"postgres:///db?host=/run/postgresql":                            {Path: "/db", Query: "host=/run/postgresql"},
		"postgres://u:pw@host/a/b":                                       {User: "u", Password: "pw", Hosts: "host", Path: "/a/b"},
		"postgres://u:pw@host":                                           {User: "u", Password: "pw", Hosts: "host"},
		"postgres://host":                                                {Hosts: "host"},
		"mysql://u:p@ss/w%rd?#1@tcp(db:3306)/fn?charset=utf8mb4":         {User: "u", Password: "p@ss/w%rd?#1", Hosts: "tcp(db:3306)", Path: "/fn", Query: "charset=utf8mb4"},
		"mysql://u:100%25@tcp(db)/fn":                                    {User: "u", Password: "100%25", Hosts: "tcp(db)", Path: "/fn"},
		"mysql://u:pw@unix(/run/mysqld/mysqld.sock)/fn":                  {User: "u", Password: "pw", Hosts: "unix(/run/mysqld/mysqld.sock)", Path: "/fn"},
		"mysql://u:p@ss/w%rd@a:1,b/fn":                                   {User: "u", Password: "p@ss/w%rd", Hosts: "a:1,b", Path: "/fn"},
		"mysql://u:x/y%40z@db/fn":                                        {User: "u", Password: "x/y@z", Hosts: "db", Path: "/fn"},
		"mysql://u:p@ss@(db:3306)/fn":                                    {User: "u", Password: "p@ss", Hosts: "(db:3306)", Path: "/fn"},
		"etcd://a,b/x@y":                                                 {Hosts: "a,b", Path: "/x@y"},
		"etcd://a,[::1]:2/x/y":                                           {Hosts: "a,[::1]:2", Path: "/x/y"},
		"etcds://u:p/w@x?#%@a:1,b/x/y?ca=/run/roost@1.service/ca.pem":    {User: "u", Password: "p/w@x?#%", Hosts: "a:1,b", Path: "/x/y", Query: "ca=/run/roost@1.service/ca.pem"},
	} {
		got, err := Parse(text)
		if err != nil {
			t.Errorf("Parse(%q) failed: %v", text, err)
			continue
		}
		if begin, end := got.Begin, got.End; begin < end != (got.Password != "") || (!strings.HasPrefix(text[end:], "@"+got.Hosts) && !strings.HasPrefix(text[end:], got.Hosts)) {
			t.Errorf("Parse(%q) locates the password at %d to %d, want the span that ends before the hosts, empty if there is no password", text, begin, end)
		}
		got.Scheme = ""
		got.Begin = 0
		got.End = 0
		if got != want {
			t.Errorf("Parse(%q) =\n%+v, want\n%+v", text, got, want)
		}
	}
}

func TestAmbiguousURLIsRejectedWithPosition(t *testing.T) {
	for text, want := range map[string]string{
		"postgres://u:HUSH%/x%40y@host/db":    "/x",
		"postgres://u:HUSH/x%40y@host/db":     "/x",
		"postgres://u:HUSH@x%41@host/db":      "@x",
		"mysql://u:HUSH%x%40@host/db":         "%x",
		"postgres://u:HUSH@a/b?c=d@host/db":   "a/b", // either a host, a database and a parameter, or all part of the password
		"postgres://u:HUSH/x@ho st/db":        "u:",
		"postgres://u:12/x@db/a/b":            "u:",
		"etcd://u:HUSH@a:port":                "u:",
		"postgres://u:HUSH":                   "u:",
		"postgres://u:HU?SH@/db/x@y/z?noname": "u:",
	} {
		_, err := Parse(text)
		p, ok := errors.AsType[*Problem](err)
		if !ok || !strings.HasPrefix(text[p.At:], want) || !strings.Contains(p.Fix, "%") {
			t.Errorf("Parse(%q) = %+v, want a Problem at %q whose fix suggests percent-encoding", text, err, want)
		}
		if err != nil && (strings.Contains(err.Error(), "HU") || strings.Contains(err.Error(), "SH")) {
			t.Errorf("the error of Parse reveals the password: %v", err)
		}
	}
}

func TestLongPasswordParsesQuicklyUpToLimit(t *testing.T) {
	if u, err := Parse("postgres://u:" + strings.Repeat("a@", 4000) + "h/db"); err != nil || len(u.Password) != 7999 {
		t.Errorf("Parse of an 8 KB URL: password of %d bytes, error %v; want 7999 bytes", len(u.Password), err)
	}
	if _, err := Parse("postgres://u:" + strings.Repeat("a@", 1<<20) + "h/db"); err == nil {
		t.Error("Parse accepted a URL of 2 MiB, want an error")
	}
}

func FuzzStringRoundTrips(f *testing.F) {
	f.Add("postgres", "u", "p@ss/w%rd:#1?&=x%41")
	f.Add("etcds", "u@server", ":")
	f.Add("mysql", "", "tcp(a)/x")
	f.Fuzz(func(t *testing.T, scheme, user, password string) {
		if (scheme != "postgres" && scheme != "mysql" && scheme != "etcd" && scheme != "etcds") || password == "" {
			t.Skip("not a database URL with a password")
		}
		u := URL{Scheme: scheme, User: user, Password: password, Hosts: "a:1,b", Path: "/db", Query: "x=y"}
		text := u.String()
		if _, err := url.Parse(text); err != nil && !strings.Contains(err.Error(), "invalid port") {
			t.Fatalf("String() = %q, which net/url rejects: %v", text, err)
		}
		got, err := Parse(text)
		if err != nil || got.User != user || got.Password != password || got.Hosts != u.Hosts || got.Path != u.Path || got.Query != u.Query {
			t.Errorf("Parse(%q) = %+v, %v; want %+v", text, got, err, u)
		}
	})
}

// A typed password is either parsed literally or rejected, unless it looks percent-encoded.
func TestNoPasswordIsMisread(t *testing.T) {
	signs := []rune("aZ09@@::///??##%%&=+ .,-_()[]'\"\\é$!")
	encoded := regexp.MustCompile(`%[0-9a-fA-F]{2}`)
	rnd := seedtest.Rand(t)
	refused := 0
	for range 30_000 {
		password := ""
		for range 1 + rnd.IntN(10) {
			password += string(signs[rnd.IntN(len(signs))])
		}
		for _, form := range []string{"postgres://u:PW@db1:5432,db2/fn?sslmode=disable", "postgres://u:PW@db/fn", "mysql://u:PW@tcp(db:3306)/fn", "mysql://u:PW@db/fn?tls=true", "etcd://u:PW@a:1,b/x"} {
			text := strings.Replace(form, "PW", password, 1)
			u, err := Parse(text)
			switch {
			case err != nil:
				refused++
			case u.Password != password && (strings.Contains(form, "(") || !encoded.MatchString(password)):
				t.Fatalf("Parse(%q) has password %q and hosts %q, want password %q", text, u.Password, u.Hosts, password)
			}
		}
	}
	if refused > 3000 { // of 150,000
		t.Errorf("Parse rejected %d of 150,000 URLs, want at most 3,000", refused)
	}
}
