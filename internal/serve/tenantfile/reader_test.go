package tenantfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tenants"
)

func unhashed(t testing.TB, text string) Settings {
	s := Settings{Path: filepath.Join(t.TempDir(), "tenants.csv"), Rules: tenants.Rules{Unhashed: true}}
	appendTo(t, s, text)
	return s
}

func appendTo(t testing.TB, s Settings, text string) {
	t.Helper()
	f, err := os.OpenFile(s.Path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.WriteString(text)
		f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
}

func mustRead(t testing.TB, s Settings) *Reader {
	t.Helper()
	r, err := Read(s, 1)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// summary lists the entries, and then the lines that are reported.
func summary(r *Reader) string {
	var parts []string
	for n := 1; n <= r.List.Log.Len(); n++ {
		e := r.List.Log.At(n)
		parts = append(parts, string(e.Tenant)+"="+e.Node.Name)
	}
	for _, line := range r.Ignored {
		parts = append(parts, fmt.Sprintf("[%d: %s]", line.Line, line.Cause))
	}
	if line, ok := r.Unfinished(); ok {
		parts = append(parts, fmt.Sprintf("[%d: %s]", line.Line, line.Cause))
	}
	return strings.Join(parts, " ")
}

func utf16(order unicode.Endianness, text string) string {
	encoded, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(text)
	return encoded
}

// The second name has a byte 0x0a in UTF-16.
var savedForms = []string{
	"acme,a\nĊaña,b\nacme,held\n",
	"\ufeffTenant;Node\r\nacme;a\r\nĊaña;b\r\n;\r\nacme,held\n",
	"# tenants\n\n\"acme\",\"a\",,\n Ċaña \tb\nacme HELD\n \x1a",
	utf16(unicode.LittleEndian, "acme,a\r\nĊaña,b\r\nacme,held\r\n"),
	utf16(unicode.BigEndian, "acme,a\nĊaña,b\nacme,held\n"),
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	clean := mustRead(t, unhashed(t, savedForms[0]))
	for _, text := range savedForms {
		r := mustRead(t, unhashed(t, text))
		if got, want := summary(r), "acme=a Ċaña=b acme=held"; got != want || r.List.Mark() != clean.List.Mark() {
			t.Errorf("%q gives %s with the mark %v; want %s with %v", text, got, r.List.Mark(), want, clean.List.Mark())
		}
	}
}

func TestLinesThatDoNotCount(t *testing.T) {
	hashed := func(s *Settings) { s.Rules.Unhashed = false }
	pinned := func(s *Settings) { s.Rules.Pins = map[string]core.NodeID{"acme": "a"} }
	spelled := func(s *Settings) {
		s.Decode = true
		s.Lower = true
	}
	for _, c := range []struct {
		text, want string
		change     func(*Settings)
	}{
		{text: "acme,a\nacme,a\nacme,b\nglobex,b\n", want: `acme=a globex=b [3: "acme" is on node a, and is not held]`},
		{text: "acme,a\nacme,b\nacme,held\nacme,b\n", want: "acme=a acme=held acme=b"},
		{text: "acme,a\nacne,held\n", want: `acme=a [2: "acne" cannot be held, because it is not listed]`},
		{text: "acme\nx,y,z\n\xff,a\na\x00,b\nglobex,b\n", want: `globex=b [1: "acme" has no node] [2: the line has more than two columns] ` +
			"[3: the line is not UTF-8] [4: there is a NUL byte, as in binary data or in UTF-16 without a byte order mark]"},
		{text: "node,tenant\n", want: "[1: the header puts the node before the tenant]"},
		{text: "acme,a\nglobex,b", want: "acme=a [2: the line has no line break]"},
		{text: strings.Repeat("x", 2*core.MaxKey) + ",a\nacme,a\n", want: fmt.Sprintf("acme=a [1: a value has more than %d bytes]", core.MaxKey)},
		{text: strings.Repeat(" ", maxLine) + "globex,a\nacme,a\n", want: "acme=a [1: the line is longer than 64 KiB]"},
		{text: strings.Repeat(" ", 2*chunkSize) + "globex,a\nacme,a\n", want: "acme=a [1: the line is longer than 64 KiB]"},
		{text: utf16(unicode.BigEndian, strings.Repeat(" ", chunkSize)+"globex,a\nacme,a\n"), want: "acme=a [1: the line is longer than 64 KiB]"},
		{text: "acme,a\n" + strings.Repeat(" ", 2*chunkSize), want: "acme=a [2: the line has no line break]"},
		{text: "acme,a\nacme;held;hold-1\nacme b hold-1\n", want: "acme=a acme=held acme=b"},
		{text: "acme,a\nacme,held,for the move\n", want: "acme=a [2: the line has more than two columns]"},
		{text: "acme,a\nacme,held\nacme,Removed\nacme,b\n", want: "acme=a acme=held acme=removed acme=b"},
		{text: "acme,a\nglobex,held\nglobex,c\n", change: hashed, want: `globex=held globex=c [1: "acme" may have data on its shard, and is not held]`},
		{text: "acme,b\n", change: pinned, want: `[1: "acme" is on node a, and is not held]`},
		{text: "acme,held\nacme,b\n", change: pinned, want: "acme=held acme=b"},
		{text: "Ann%40X,a\nann@x,b\n%ff,a\n", change: spelled, want: `ann@x=a [2: "ann@x" is on node a, and is not held] [3: the decoded name is not UTF-8]`},
	} {
		s := unhashed(t, c.text)
		if c.change != nil {
			c.change(&s)
		}
		if got := summary(mustRead(t, s)); got != c.want {
			t.Errorf("%.60q gives\n%s\nwant\n%s", c.text, got, c.want)
		}
	}
}

func TestRewrittenFilesAreNoticed(t *testing.T) {
	filler := strings.Repeat("# a comment\n", tailSize)
	before := "acme,a\n" + filler + "globex,b\n"
	for name, after := range map[string]string{
		"cut":                            "acme,a\n",
		"a changed end and an append":    "acme,a\n" + filler + "globex,c\ninitech,a\n",
		"a changed start and an append":  "acme,b\n" + filler + "globex,b\ninitech,a\n",
		"an insertion before the others": "initech,a\n" + before,
	} {
		s := unhashed(t, before)
		r := mustRead(t, s)
		if err := os.WriteFile(s.Path, []byte(after), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := r.Update(2, unshared())
		if err == nil {
			_, err = r.Update(mono.Time(2).Add(verifyAfter), unshared())
		}
		if !errors.Is(err, ErrRewritten) {
			t.Errorf("%s: the error is %v, want ErrRewritten", name, err)
		}
	}
}

func TestLongerCopyContinuesTheFile(t *testing.T) {
	s := unhashed(t, "acme,a\n")
	r := mustRead(t, s)
	if err := os.Rename(unhashed(t, "acme,a\nglobex,b\n").Path, s.Path); err != nil {
		t.Fatal(err)
	}
	if changed, err := r.Update(2, unshared()); !changed || err != nil || summary(r) != "acme=a globex=b" {
		t.Errorf("Update = %v, %v with %s; want both tenants", changed, err, summary(r))
	}
}

func TestPrintedLinesAreReadBack(t *testing.T) {
	for _, key := range []string{"acme", "a b", `"a", b`, "#1", "a;b", "'a'", "100%41", " a", "a\nb,c"} {
		s := unhashed(t, "")
		s.Decode = true
		appendTo(t, s, s.Line(key, "10.0.0.1:80")+"\n")
		if got := summary(mustRead(t, s)); got != key+"=10.0.0.1:80" {
			t.Errorf("the line of %q gives %s", key, got)
		}
	}
}

func TestOverlongLineIsNotKeptInMemory(t *testing.T) {
	const size = 64 << 20
	s := unhashed(t, "acme,a\n")
	if err := os.Truncate(s.Path, size); err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r := mustRead(t, s)
	appendTo(t, s, "\nglobex,b\n")
	_, err := r.Update(2, unshared())
	runtime.ReadMemStats(&after)
	if got, want := summary(r), "acme=a globex=b [2: the line is longer than 64 KiB]"; err != nil || got != want {
		t.Errorf("the file gives %s, %v; want %s", got, err, want)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > size/16 {
		t.Errorf("reading it has allocated %d bytes, want at most %d", allocated, size/16)
	}
}

func TestAppendKeepsTheEncodingOfTheFile(t *testing.T) {
	for _, text := range savedForms {
		s := unhashed(t, text)
		if err := Append(s.Path, []byte("Ċaña,held,hold-1\n")); err != nil {
			t.Fatal(err)
		}
		if got, want := summary(mustRead(t, s)), "acme=a Ċaña=b acme=held Ċaña=held"; got != want {
			t.Errorf("%q with a further line gives %s, want %s", text, got, want)
		}
	}
}

func TestNamesAreReadFromListsAsPeopleSaveThem(t *testing.T) {
	for _, text := range append([]string{"acme\r\n\r\n# large\r\n\"Ċaña\"", "acme,held,hold-1\nĊaña\n"}, savedForms...) {
		if names, err := ReadNames([]byte(text)); err != nil || strings.Join(names, " ") != "acme Ċaña" {
			t.Errorf("ReadNames(%q) = %q, %v; want acme and Ċaña", text, names, err)
		}
	}
	for _, text := range []string{"acme\na,b,c\n", "acme\n\"globex\n", "acme\nglobex initech hooli\n"} {
		if names, err := ReadNames([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), "line 2: ") {
			t.Errorf("ReadNames(%q) = %q, %v; want an error in line 2", text, names, err)
		}
	}
}

func TestOnlyKeysThatALineCanNameAreListable(t *testing.T) {
	for key, want := range map[string]bool{"acme": true, `a "b", c`: true, "#1": true, "a\nb": false, " a": false, "": false} {
		if got := (Settings{}).canList(key); got != want {
			t.Errorf("canList(%q) = %v, want %v", key, got, want)
		}
	}
}

// FuzzAppend checks that the result does not depend on how the bytes arrive. Otherwise balancers would disagree.
func FuzzAppend(f *testing.F) {
	for _, text := range savedForms {
		for cut := range len(text) {
			f.Add(text, cut)
		}
	}
	f.Fuzz(func(t *testing.T, text string, cut int) {
		cut = max(0, min(cut, len(text)))
		s := unhashed(t, text[:cut])
		r := mustRead(t, s)
		appendTo(t, s, text[cut:])
		if _, err := r.Update(2, unshared()); err != nil {
			t.Fatal(err)
		}
		if got, want := summary(r), summary(mustRead(t, s)); got != want {
			t.Errorf("in two parts, the file gives %s; at once, %s", got, want)
		}
	})
}

func BenchmarkReadMillion(b *testing.B) {
	var text strings.Builder
	for i := range 1_000_000 {
		fmt.Fprintf(&text, "customer-%07d,%c\n", i, 'a'+i%2)
	}
	s := unhashed(b, text.String())
	b.ReportAllocs()
	for b.Loop() {
		mustRead(b, s)
	}
}
