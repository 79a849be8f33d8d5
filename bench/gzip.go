package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// nginxGzip returns the location that compresses. Beside Roost's gzip, it has the level that gives the same sizes.
func nginxGzip(c Case) string {
	level := 5
	if c.Zstd {
		level = 1
	}
	return fmt.Sprintf(nginxGzipLocation, level)
}

const nginxGzipLocation = `    location ` + jsonPrefix + ` {
      gzip on;
      gzip_comp_level %d;
      gzip_types application/json;
      gzip_proxied any;
      gzip_vary on;
      proxy_pass http://nodes;
      proxy_http_version 1.1;
      proxy_set_header Connection "";
      proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    }
`

// ticketWords is the vocabulary of jsonBody, with the most frequent words first.
const ticketWords = `the to a is in and of it that for not when with on this I be we after but if as can from have error an are was
should request user page does file new at or by server version same only still works update account order again all no shows
customer invoice payment fails since time login email report missing wrong open change settings button export import list value
search returns empty slow timeout browser mobile address password reset link team project access denied upload image size limit
expected instead yesterday today release deploy staging production database query index migration backup restore cache session
token expired refund shipping discount currency total amount duplicate notification dashboard filter column sorted language
translation permission administrator workspace subscription renewal cancelled attached screenshot steps reproduce sometimes always
workaround thanks please urgent confirmed investigating resolved regression webhook integration calendar timezone printer warehouse`

// jsonBody returns the response body for a path below jsonPrefix: a page of support tickets, as an
// API would send it. It has repeated names, random IDs, times, numbers and free text, so that it
// compresses about as well as real data. The result is the same in every call.
func jsonBody(path string) []byte {
	size := jsonSize(path)
	rng := rand.New(rand.NewPCG(1, 2))
	vocabulary := strings.Fields(ticketWords)
	zipf := rand.NewZipf(rng, 1.1, 8, uint64(len(vocabulary)-1))
	text := func(n int) string {
		words := make([]string, n)
		for i := range words {
			words[i] = vocabulary[zipf.Uint64()]
		}
		return strings.Join(words, " ")
	}
	oneOf := func(values ...string) string { return values[rng.IntN(len(values))] }
	created := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	b := []byte(`{"tickets":[`)
	const end = `]}`
	for id := 48213; ; id += 1 + rng.IntN(9) {
		created = created.Add(time.Duration(rng.IntN(7200)) * time.Second)
		updated := created.Add(time.Duration(rng.IntN(900_000)) * time.Second)
		user := 1000 + rng.IntN(60)*37
		ticket := fmt.Appendf(nil, `{"id":%d,"uuid":"%08x-%04x-4%03x-a%03x-%012x","url":"https://api.example.com/v2/tickets/%[1]d",`,
			id, rng.Uint32(), rng.IntN(1<<16), rng.IntN(1<<12), rng.IntN(1<<12), rng.Int64N(1<<48))
		ticket = fmt.Appendf(ticket, `"subject":%q,"status":%q,"priority":%q,"tags":[%q,%q],"created_at":%q,"updated_at":%q,`,
			text(4+rng.IntN(6)), oneOf("open", "pending", "solved", "closed"), oneOf("low", "normal", "high"), text(1), text(1),
			created.Format(time.RFC3339), updated.Format(time.RFC3339))
		ticket = fmt.Appendf(ticket, `"requester":{"id":%d,"email":"user%[1]d@example.com","avatar_url":"https://cdn.example.com/avatars/%[1]d.png",`+
			`"verified":%t},"assignee":null,"comments":%d,"hours":%.2f,"description":%q},`,
			user, user%3 > 0, rng.IntN(20), rng.Float64()*40, text(5+rng.IntN(50)))
		if len(b)+len(ticket)+len(end) > size {
			b = append(b[:len(b)-1], end...)
			return append(b, bytes.Repeat([]byte(" "), size-len(b))...)
		}
		b = append(b, ticket...)
	}
}

// jsonSize returns the size of the body for a path below jsonPrefix, which may end in any of bodyPaths.
func jsonSize(path string) int {
	switch path {
	case pathJSON3K:
		return 3 << 10
	case pathJSON60K:
		return 60 << 10
	}
	return bodySize("/" + strings.TrimPrefix(path, jsonPrefix))
}

// acceptEncoding returns the clients' Accept-Encoding.
func (c Case) acceptEncoding() string {
	if c.Zstd {
		return "gzip, deflate, br, zstd"
	}
	return "gzip"
}

// jsonResponse is like response, with a type that proxies compress.
func jsonResponse(node int, content []byte) []byte {
	return bytes.Replace(response(node, content), []byte("application/octet-stream"), []byte("application/json"), 1)
}
