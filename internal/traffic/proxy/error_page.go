package proxy

import (
	"strconv"
	"strings"

	"roost/internal/traffic/route"
)

// appendErrorPage appends the listener's error page with its placeholders filled in. All other
// braces are kept, because style sheets and scripts have them.
func (x *Exchange) appendErrorPage(dst []byte, r LocalReply) []byte {
	const longestPlaceholder = len("{request_id}")
	page := x.listener.Settings.ErrorPage
	for {
		open := strings.IndexByte(page, '{')
		if open < 0 {
			return append(dst, page...)
		}
		dst = append(dst, page[:open]...)
		page = page[open:]
		placeholder := page[:strings.IndexByte(page[:min(len(page), longestPlaceholder)], '}')+1]
		switch placeholder {
		case "{status}":
			dst = strconv.AppendInt(dst, int64(r.Status), 10)
		case "{code}":
			dst = appendHTML(dst, r.Code)
		case "{message}":
			dst = appendHTML(dst, r.Text)
		case "{host}":
			dst = appendHTML(dst, route.Hostname(x.Request.Host))
		case "{request_id}":
			if id := &x.Record.RequestID; id.Given != "" {
				dst = appendHTML(dst, id.Given)
			} else {
				dst = id.AppendTo(dst)
			}
		default:
			dst = append(dst, '{')
			placeholder = "{"
		}
		page = page[len(placeholder):]
	}
}

// appendHTML appends s so that it stays text in an element, a quoted attribute or a script's
// string.
func appendHTML(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; strings.IndexByte("<>&\"'`\\", c) >= 0 {
			dst = append(strconv.AppendInt(append(dst, "&#"...), int64(c), 10), ';')
		} else {
			dst = append(dst, c)
		}
	}
	return dst
}
