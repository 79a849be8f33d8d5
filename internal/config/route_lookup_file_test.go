package config

import (
	"encoding/csv"
	"fmt"
	"maps"
	"strings"
	"testing"
	"unicode/utf16"
)

func TestGroupFilesAreReadInCommonFormats(t *testing.T) {
	var wide []byte
	for _, u := range utf16.Encode([]rune("\ufeff# 🔌\r\n007\tacme\r\nm2\tmüller\r\n")) {
		wide = append(wide, byte(u), byte(u>>8))
	}
	for _, text := range []string{
		"007,acme\nm2,müller",
		"\ufeffSerial Number;Group\r\n007;acme\r\n;\r\nm2;müller;;\r\n\x1a",
		"007;acme\r\r\nm2;müller\r\r\n",
		"# a, b; c\n\n,,\n 007 ,\tacme\u00a0\n007,acme\nm2, \"müller\" \n",
		"\"device_id\",\"org\"\n\"007\",\"acme\"\n\"m2\",\"müller \"\n",
		"007   acme\nm2\tmüller\n",
		"007\t\tacme\nm2\tmüller\n",
		string(wide),
	} {
		if got, mistakes := parseGroups([]byte(text)); mistakes != nil || !maps.Equal(got, map[string]string{"007": "acme", "m2": "müller"}) {
			t.Errorf("parseGroups(%q) = %q, %v; want 007 in acme and m2 in müller", text, got, mistakes)
		}
	}
	for text, want := range map[string]string{"a;Acme, Inc.": "Acme, Inc.", `a,"x;""y"""`: `x;"y"`, "a,Store #5": "Store #5", "a\tb c": "b c"} {
		if got, mistakes := parseGroups([]byte(text)); mistakes != nil || got["a"] != want {
			t.Errorf("parseGroups(%q) = %q, %v; want a in group %q", text, got, mistakes, want)
		}
	}
}

func TestEscapedIDsAlsoMatchDecodedKeys(t *testing.T) {
	groups := map[string]string{"ann%40x": "a", "bob%40x": "b", "bob@x": "c", "50%": "d"}
	addDecodedIDs(groups)
	if want := (map[string]string{"ann%40x": "a", "ann@x": "a", "bob%40x": "b", "bob@x": "c", "50%": "d"}); !maps.Equal(groups, want) {
		t.Errorf("groups = %q, want %q", groups, want)
	}
}

func TestGroupFileErrorsHaveLineNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "1: the file is empty",
		"#\na,x\nb,x\na,y":                    `4: "a" is in group "y" here, and in "x" in line 2`,
		"a,x\nb;x":                            `2: "b;x" has no group`,
		"a,x\n,x":                             `2: group "x" has no client`,
		"# meters\ra,x\rb,y\r":                "1: a lone carriage return",
		"a\x00,\x00x\x00\n\x00":               "1: there is a NUL byte",
		"sep=;\na;x":                          "1: sep= is a hint",
		"\"sep=,\"\na,x":                      "1: sep= is a hint",
		"#\ngroup,serial\nx,a\nx,b":           "2: the header puts the group before the client",
		"a,x,y":                               "1: the line has more than two columns",
		"a,x\nb,\"x":                          "2: a quote is not closed",
		"a,\"x\"y":                            "1: text follows",
		"a,x # old":                           "1: # may begin a comment",
		"a,m\xfcller":                         "1: the line is not UTF-8",
		"3,56938E+14;x":                       `1: "3,56938E+14" is a number`,
		"'a','x'":                             "1: single quotes",
		"All meters\na,x y\n":                 "2: the line has a comma",
		"a," + strings.Repeat("x", 5000):      "1: a value has more than 4096 bytes",
		strings.Repeat("\n", maxGroupLines+1): "5000001: the file has more than 5000000 lines",
	} {
		if _, got := parseGroups([]byte(text)); len(got) != 1 || !strings.HasPrefix(fmt.Sprintf("%d: %s", got[0].line, got[0].what), want) {
			t.Errorf("parseGroups(%.40q): errors %v, want one that begins with %q", text, got, want)
		}
	}
}

// FuzzGroups writes the parsed groups with encoding/csv, and checks that the result parses to the same groups or is rejected.
func FuzzGroups(f *testing.F) {
	f.Add([]byte("serial;group\r\na;\"x,\"\"y\"\n# c\nb ; z\n"))
	f.Add([]byte("\xff\xfea\x00\t\x00b\x00"))
	f.Fuzz(func(t *testing.T, text []byte) {
		groups, _ := parseGroups(text)
		maps.DeleteFunc(groups, func(name, _ string) bool { return name[0] == '#' })
		rows := [][]string{{"serial", "group"}}
		for name, group := range groups {
			rows = append(rows, []string{name, group})
		}
		var b strings.Builder
		csv.NewWriter(&b).WriteAll(rows)
		if again, mistakes := parseGroups([]byte(b.String())); mistakes == nil && !maps.Equal(again, groups) {
			t.Fatalf("groups %q became %q after a round trip through CSV", groups, again)
		}
	})
}

func BenchmarkAMillionGroups(b *testing.B) {
	var text []byte
	for i := range 1_000_000 {
		text = fmt.Appendf(text, "SN-%012d,org-%05d\n", i, i/20)
	}
	b.ReportAllocs()
	for b.Loop() {
		if groups, _ := parseGroups(text); len(groups) != 1_000_000 {
			b.Fatalf("parseGroups returned %d entries, want 1000000", len(groups))
		}
	}
}
