package main

import (
	"bytes"
	"fmt"
)

// cookieContestants replace the usual contestants in cases with Sessions, which compare Roost with
// itself. Both get requests of the same form, with the key in X-Key and in a cookie.
var cookieContestants = []contestant{
	{name: "header", peer: true, bin: "roost", start: roost},
	{name: "cookie", cookie: true, bin: "roost", start: roost},
}

// cookieName is the name of the cookie in all requests.
const cookieName = "sid"

// sessionRequest is like request, but the cookie's value is the key. If key is empty, the request
// has no cookie.
func sessionRequest(c Case, key string) []byte {
	before, rest, _ := bytes.Cut(request(c, key), []byte("Cookie: "))
	_, after, _ := bytes.Cut(rest, crlf)
	if key == "" {
		return fmt.Appendf(nil, "%s%s", before, after)
	}
	return fmt.Appendf(nil, "%sCookie: %s=%s\r\n%s", before, cookieName, key, after)
}
