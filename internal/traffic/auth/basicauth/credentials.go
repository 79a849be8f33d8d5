package basicauth

import (
	"bytes"
	"encoding/base64"
	"strings"
)

const (
	// maxCredentials limits the decoded name and password together.
	maxCredentials = 768
	// maxPassword is the number of a password's bytes that bcrypt uses.
	maxPassword = 72
)

// parseCredentials decodes the value of an Authorization field into buf. It truncates the password as
// bcrypt does, so that all passwords that it treats alike share one entry in the cache.
func parseCredentials(buf *[maxCredentials]byte, field string) (name, password []byte, ok bool) {
	scheme, token, _ := strings.Cut(field, " ")
	token = strings.TrimRight(strings.TrimLeft(token, " "), "=")
	var encoded [maxCredentials / 3 * 4]byte
	if len(scheme) != len("basic") || !strings.EqualFold(scheme, "basic") || len(token) > len(encoded) {
		return nil, nil, false
	}
	n, err := base64.RawStdEncoding.Decode(buf[:], encoded[:copy(encoded[:], token)])
	if err != nil || bytes.IndexByte(buf[:n], 0) >= 0 { // bcrypt cannot distinguish "a" from "a\x00a"
		return nil, nil, false
	}
	name, password, ok = bytes.Cut(buf[:n], []byte(":"))
	return name, password[:min(len(password), maxPassword)], ok
}
