package compress

import (
	"strings"
	"testing"
)

func TestCodingFollowsAcceptEncoding(t *testing.T) {
	for fields, want := range map[string]Coding{
		"Accept-Encoding:":                                              Identity,
		"Accept-Encoding: gzip, deflate, br, zstd":                      Zstd,
		"accept-encoding: gzip,deflate":                                 Gzip,
		"Accept-Encoding: GZIP":                                         Gzip,
		"Accept-Encoding: x-gzip":                                       Gzip,
		"Accept-Encoding: br, deflate, gzipped":                         Identity,
		"Accept-Encoding: zstd;q=0.5, gzip":                             Gzip,
		"Accept-Encoding: zstd ; Q=0.501 ,,\tgzip;q=0.5":                Zstd,
		"Accept-Encoding: gzip;q=0.001":                                 Gzip,
		"Accept-Encoding: gzip;q=.5":                                    Gzip,
		"Accept-Encoding: gzip;q=0, zstd;q=0.000":                       Identity,
		"Accept-Encoding: gzip;q=high, zstd;q=-1":                       Identity,
		"Accept-Encoding: gzip;q=0.5, identity":                         Identity,
		"Accept-Encoding: gzip, identity":                               Gzip,
		"Accept-Encoding: identity;q=0":                                 Identity,
		"Accept-Encoding: *":                                            Gzip,
		"Accept-Encoding: *, gzip;q=0":                                  Identity,
		"Accept-Encoding: *;q=0, zstd":                                  Zstd,
		"Accept-Encoding: gzip;q=0.1\nAccept-Encoding: zstd":            Zstd,
		"Accept-Encoding: gzip\nRange: bytes=0-":                        Identity,
		"Cache-Control: max-age=0, no-transform\nAccept-Encoding: gzip": Identity,
		"Cache-Control: no-cache\nAccept-Encoding: gzip":                Gzip,
	} {
		var r Request
		for field := range strings.SplitSeq(fields, "\n") {
			name, value, _ := strings.Cut(field, ":")
			r.AddField(name, value)
		}
		if got := r.Coding(false); got != want {
			t.Errorf("Coding() for %q = %v, want %v", fields, got, want)
		}
	}
}

func FuzzRequestFields(f *testing.F) {
	f.Add("gzip;q=0.5, zstd, *;q=0", `"a"`)
	f.Add(`W/"a" `, `"a"`)
	f.Fuzz(func(t *testing.T, value, tag string) {
		var r Request
		r.AddField("Accept-Encoding", value)
		if c := r.Coding(false); c != Identity && !strings.Contains(strings.ToLower(value), c.String()) && (c != Gzip || !strings.Contains(value, "*")) {
			t.Errorf("Accept-Encoding %q selected %v, which it does not list", value, c)
		}
		if got := r.CopyTag(value, tag); !strings.Contains(value, got) {
			t.Errorf("CopyTag(%q, %q) = %q, which is not listed", value, tag, got)
		}
	})
}
