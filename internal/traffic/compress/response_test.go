package compress

import (
	"strings"
	"testing"
)

func TestEligibleResponses(t *testing.T) {
	const html = "Content-Type: text/html\r\n"
	cases := map[string]bool{
		"": false,
		"content-type: TEXT/HTML; charset=utf-8\r\n":     true,
		"Content-Type: application/hal+json\r\n":         true,
		"Content-Type: image/png\r\n":                    false,
		"Content-Type: font/woff2\r\n":                   false,
		"Content-Type: application/octet-stream\r\n":     false,
		"Content-Type: text/event-stream ;a=b\r\n":       false,
		"Content-Type: application/x-ndjson\r\n":         false,
		"Content-Type: application/grpc-web+json\r\n":    false,
		html + "Content-Encoding: br\r\n":                false,
		html + "Content-Encoding: identity\r\n":          true,
		html + "Cache-Control: public, No-Transform\r\n": false,
		html + "Content-Digest: sha-256=:x:\r\n":         false,
		html + "Content-MD5: x\r\n":                      false,
		html + "Trailer: Server-Timing, Repr-Digest\r\n": false,
		html + "Trailer: Server-Timing\r\n":              true,
	}
	for _, listed := range Types() {
		cases["Content-Type: "+listed+"\r\n"] = true
	}
	for lines, want := range cases {
		if r := Inspect(lines); r.Eligible(200) != want {
			t.Errorf("Inspect(%q).Eligible(200) = %t, want %t", lines, !want, want)
		}
	}
}

func TestFieldsOfACompressedResponse(t *testing.T) {
	const vary, gzip = "Vary: Accept-Encoding\r\n", "Content-Encoding: gzip\r\n"
	for lines, want := range map[string]string{
		"etag: \"a\"\r\nAccept-Ranges: bytes\r\nA: b\r\n": "etag: \"a-roost-gzip\"\r\nA: b\r\n" + vary,
		"ETag: a \r\n": "ETag: a-roost-gzip \r\n" + vary,
		"ETag: W/\"a\"\r\nContent-Encoding: identity\r\n": "ETag: W/\"a\"\r\n" + vary,
		"Vary: Origin\r\n":                  "Vary: Origin\r\n" + vary,
		"Vary: Origin, accept-encoding\r\n": "Vary: Origin, accept-encoding\r\n",
		"Vary: *\r\n":                       "Vary: *\r\n",
	} {
		r := Inspect(lines)
		if got := string(EditFields(r.AppendVary([]byte(lines)), 0, Gzip)); got != want+gzip {
			t.Errorf("EditFields(%q) = %q, want %q", lines, got, want+gzip)
		}
	}
}

func FuzzResponseFields(f *testing.F) {
	f.Add("ETag", `"a"`)
	f.Add("Content-Type", "text/html; charset=utf-8")
	f.Add("Vary", "Origin")
	f.Fuzz(func(t *testing.T, name, value string) {
		if strings.ContainsAny(name+value, "\r\n") || strings.Contains(name, ":") {
			return
		}
		const status = "HTTP/1.1 200 OK\r\n"
		line := name + ": " + value + "\r\n"
		before := Inspect(line)
		got := string(EditFields(before.AppendVary([]byte(status+line)), len(status), Zstd))
		lines, ok := strings.CutPrefix(got, status)
		if after := Inspect(lines); !ok || (after.StrongTag != "" && after.StrongTag == before.StrongTag) || !after.varies || after.Eligible(200) || strings.Count(got, "\n") != strings.Count(got, "\r\n") {
			t.Errorf("EditFields(%q) = %q; want the same status line, CRLF line ends, Vary, a different ETag if strong, and no second compression", line, got)
		}
	})
}
