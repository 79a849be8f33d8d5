package sticky

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

const now = int64(0x6b33_0000) * 1e9

func newPool(t *testing.T, nodes int) *core.PoolView {
	in := place.Input{Pool: "p", Hash: place.HashFor("roost"), Policy: core.Policy{Homes: 3}}
	for i := range nodes {
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("10.0.0.%d:80", i+1)), Weight: core.WeightOne})
	}
	table, err := place.Build(nil, in)
	if err != nil {
		t.Fatal(err)
	}
	p := &core.PoolView{Table: table}
	for _, n := range table.Roster {
		p.Nodes = append(p.Nodes, core.NodeView{ID: n.ID, Tag: table.CookieTag(n.ID)})
	}
	return p
}

func TestValueNamesItsNodeAndHashesToIt(t *testing.T) {
	p := newPool(t, 100)
	rnd := rand.New(rand.NewPCG(1, 1))
	for ref := range core.NodeRef(len(p.Nodes)) {
		value := AppendValue(nil, p, ref, rnd.Uint64(), now)
		if tag, ok := Node(value); !ok || tag != p.Nodes[ref].Tag {
			t.Errorf("Node(%s) = %x, %v; want %x, true", value, tag, ok, p.Nodes[ref].Tag)
		}
		if home := p.Table.Homes(nil, p.Table.Hash.Sum(value), nil)[0]; home != ref {
			t.Errorf("cookie %s hashes to node %d, want %d", value, home, ref)
		}
		if age := Age(value, now+int64(time.Hour)); age != time.Hour {
			t.Errorf("Age(%s) after an hour = %v, want 1h", value, age)
		}
	}
}

// Browsers keep cookies across upgrades.
func TestCookieFormatIsStable(t *testing.T) {
	const want = "6b330000" + "0123456789abcdef" + ".ac968267fb8a"
	if got := string(AppendValue(nil, newPool(t, 1), 0, 0x0123456789abcdef, now)); got != want {
		t.Errorf("AppendValue = %s, want %s", got, want)
	}
}

func FuzzNode(f *testing.F) {
	for _, value := range []string{"6b3300000123456789abcdef.0123456789ab", "6b3300000123456789abcdef.0123456789aG", strings.Repeat("a", 32)} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		tag, ok := Node([]byte(value))
		digits := value[min(len(value), dotAt+1):]
		want, err := strconv.ParseUint(digits, 16, 64)
		valid := len(value) == Len && value[dotAt] == '.' && err == nil && digits == strings.ToLower(digits)
		if ok != valid || (ok && uint64(tag) != want) {
			t.Errorf("Node(%q) = %x, %v; want ok = %v and, if valid, the tag %x", value, tag, ok, valid, want)
		}
	})
}

func FuzzParseSetCookie(f *testing.F) {
	for _, field := range []string{"PHPSESSID=abc; path=/", ` s = "a=b" ;Secure`, "s=", "s", "=v"} {
		f.Add(field)
	}
	f.Fuzz(func(t *testing.T, field string) {
		name, value := ParseSetCookie(field)
		c, err := http.ParseSetCookie(field)
		if err == nil && !strings.ContainsAny(field, "\r\n") && (name != c.Name || strings.Trim(value, ` "`) != strings.Trim(c.Value, " ")) {
			t.Errorf("ParseSetCookie(%q) = %q, %q; want %q, %q as in net/http", field, name, value, c.Name, c.Value)
		}
	})
}

func TestAppendAttributesFollowsCookieSettings(t *testing.T) {
	for want, c := range map[string]core.Cookie{
		"; Path=/; HttpOnly; SameSite=Lax":                                       {SameSite: core.SameSiteLax},
		"; Path=/; HttpOnly":                                                     {},
		"; Path=/a; HttpOnly; SameSite=None; Secure":                             {Secure: true, Path: "/a"},
		"; Path=/; HttpOnly; SameSite=None; Secure":                              {SameSite: core.SameSiteNone},
		"; Domain=example.com; Path=/a; Max-Age=3600; HttpOnly; SameSite=Strict": {SameSite: core.SameSiteStrict, Domain: "example.com", Path: "/a", MaxAge: time.Hour},
	} {
		if got := string(AppendAttributes(nil, &c, false)); got != want {
			t.Errorf("AppendAttributes(%+v) = %q, want %q", c, got, want)
		}
	}
}

func TestWithheldFollowsTheRulesOfBrowsers(t *testing.T) {
	for _, c := range []struct {
		name        string
		r           Request
		lax, strict bool
	}{
		{"a client that is not a browser", Request{Method: "POST"}, false, false},
		{"a typed address", Request{Method: "GET", Site: "none", Dest: "document"}, false, false},
		{"a form of the site", Request{Method: "POST", Site: "same-site", Origin: "www.shop.example"}, false, false},
		{"a cross-site link", Request{Method: "GET", Site: "cross-site", Dest: "document"}, false, true},
		{"a cross-site image", Request{Method: "GET", Site: "cross-site", Dest: "image"}, true, true},
		{"a cross-site POST", Request{Method: "POST", Site: "cross-site", Dest: "document"}, true, true},
		{"a cross-site POST over plain HTTP", Request{Method: "POST", Origin: "pay.test"}, true, true},
		{"a cross-site POST after a redirect", Request{Method: "POST", Origin: "null"}, true, true},
		{"a form of a subdomain over plain HTTP", Request{Method: "POST", Origin: "WWW.Shop.example"}, false, false},
	} {
		c.r.Host = "api.shop.example"
		if Withheld(c.r, core.SameSiteLax) != c.lax || Withheld(c.r, core.SameSiteStrict) != c.strict || Withheld(c.r, core.SameSiteNone) {
			t.Errorf("%s: Withheld for Lax, Strict and None = %v, %v, %v; want %v, %v, false", c.name, Withheld(c.r, core.SameSiteLax), Withheld(c.r, core.SameSiteStrict), Withheld(c.r, core.SameSiteNone), c.lax, c.strict)
		}
	}
}
