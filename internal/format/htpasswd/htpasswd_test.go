package htpasswd

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"golang.org/x/crypto/bcrypt"
)

// hash was written by htpasswd -B -C 4.
const hash = "$2y$04$UwawFvolFZSIo3GMKWzuSeIOP.PvWQG4BnX5f0c2LMagdzT1rxUbq"

const clean = "ann:" + hash + "\nzoë:" + hash + "\n"

func asUTF16(text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

func TestParseAcceptsCommonEncodingsAndLayouts(t *testing.T) {
	want := []User{{"ann", hash}, {"zoë", hash}}
	for name, text := range map[string]string{
		"clean":             clean,
		"no final newline":  strings.TrimSpace(clean),
		"BOM":               "\ufeff" + clean,
		"CRLF":              strings.ReplaceAll(clean, "\n", "\r\n"),
		"UTF-16":            asUTF16(strings.ReplaceAll(clean, "\n", "\r\n")),
		"htpasswd -n":       strings.ReplaceAll(clean, "\n", "\n\n"),
		"comment lines":     "# staff\n  # bob:" + hash + "\n" + clean,
		"nginx's comments":  strings.ReplaceAll(clean, "\n", ":since May\n"),
		"trailing comments": strings.ReplaceAll(clean, "\n", " # note: new\n"),
		"spaces":            " " + strings.NewReplacer("\n", " \t\n\t", ":", " : ").Replace(clean),
	} {
		if users, mistakes := Parse([]byte(text)); !slices.Equal(users, want) || mistakes != nil {
			t.Errorf("%s: Parse = users %v, mistakes %v; want %v and no mistakes", name, users, mistakes, want)
		}
	}
}

func TestParseReportsInvalidLinesAndKeepsTheOthers(t *testing.T) {
	for line, want := range map[string]string{
		"bob:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/": "MD5",
		"bob:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=":     "SHA-1",
		"bob:$6$salt$abc":                           "SHA-512",
		"bob:hunter2":                               "plain text",
		"bob:":                                      "plain text",
		"hunter2":                                   "not USER:HASH",
		":" + hash:                                  "not USER:HASH",
		"bob:" + hash[:59]:                          "cut off",
		"bob:" + hash[:59] + "!":                    "damaged",
		"bob:" + strings.ReplaceAll(hash, "$", "$$"):      "doubled",
		"bob:" + strings.Replace(hash, "$04$", "$18$", 1): "cost 18",
		"bob:" + strings.Replace(hash, "$2y$", "$2x$", 1): "unknown hash",
		"b\xf6b:" + hash:                            "UTF-8",
		"# old\rbob:" + hash:                        "carriage return",
		asUTF16("bob:" + hash)[2:]:                  "NUL byte",
		"b\x01b:" + hash:                            "control",
		strings.Repeat("b", MaxName+1) + ":" + hash: "255 bytes",
	} {
		users, mistakes := Parse([]byte(clean + line))
		if len(users) != 2 || len(mistakes) != 1 {
			t.Fatalf("Parse with the line %q = users %v, mistakes %v; want 2 users and 1 mistake", line, users, mistakes)
		}
		if m := mistakes[0]; m.Line != 3 || !strings.Contains(m.What, want) || m.Fix == "" || strings.Contains(m.What+m.Fix, "hunter2") {
			t.Errorf("mistake for %q = %+v, want %q in line 3, with a fix and without the password", line, m, want)
		}
	}
}

func TestParseOmitsADuplicateUser(t *testing.T) {
	for _, second := range []string{"ann:" + hash, "ann:{SHA}new"} {
		users, mistakes := Parse([]byte(clean + second))
		if !slices.Equal(users, []User{{"zoë", hash}}) || len(mistakes) != 1 {
			t.Errorf("Parse with the extra line %q = users %v, mistakes %v; want only zoë and 1 mistake", second, users, mistakes)
		}
	}
}

func TestParseRefusesAFileOverTheLimit(t *testing.T) {
	users, mistakes := Parse([]byte(clean + strings.Repeat("\n", MaxFile)))
	if users != nil || len(mistakes) != 1 || !strings.Contains(mistakes[0].What, "16 MiB") {
		t.Errorf("Parse of an oversized file = users %v, mistakes %v; want only a mistake about 16 MiB", users, mistakes)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(clean))
	f.Add([]byte(asUTF16(clean + "# x\r\nann:$$2y$")))
	f.Fuzz(func(t *testing.T, file []byte) {
		users, _ := Parse(file)
		seen := map[string]bool{}
		for _, u := range users {
			cost, err := bcrypt.Cost([]byte(u.Hash))
			if err != nil || cost > maxCost || u.Name == "" || seen[u.Name] || strings.ContainsAny(u.Name, ":\r\n\x00") {
				t.Fatalf("Parse accepted %q (bcrypt error %v), want only unique, valid names with bcrypt costs up to %d", u, err, maxCost)
			}
			seen[u.Name] = true
		}
	})
}
