package etcdstore

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"

	"roost/internal/format/dburl"
	"roost/internal/store/dbtls"
)

const (
	defaultPrefix = "/roost/"
	defaultPort   = "2379" // etcd's client port
)

// address is a parsed etcd:// URL.
type address struct {
	endpoints      []string // URLs
	hosts          string   // host list as written in the URL
	prefix         string   // key prefix; begins and ends with a slash
	user, password string
	tls            *tls.Config // nil if TLS is off
}

// String returns the URL without user, password and certificates.
func (a *address) String() string {
	return "etcd://" + a.hosts + (&url.URL{Path: a.prefix}).EscapedPath()
}

// parse parses an etcd:// URL. Its errors do not quote the URL, which may contain a password.
func parse(text string) (*address, error) {
	scheme, _, _ := strings.Cut(text, "://")
	if scheme != "etcd" && scheme != "etcds" {
		return nil, errors.New("address does not begin with etcd:// or etcds://")
	}
	parts, err := dburl.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("address is not a valid URL: %w", err)
	}
	a := &address{hosts: parts.Hosts, prefix: defaultPrefix, user: parts.User, password: parts.Password}
	parts.User = ""
	parts.Password = ""
	parts.Hosts = "host" // net/url supports only one host
	u, err := url.Parse(parts.String())
	if err != nil || u.Fragment != "" {
		return nil, errors.New("address is not a valid URL: percent-encode special characters in the prefix, as in %23 and so on")
	}
	if p := strings.Trim(u.Path, "/"); p != "" {
		a.prefix = "/" + p + "/"
	}
	if (a.user == "") != (a.password == "") {
		return nil, errors.New("address has a user without a password, or a password without a user")
	}
	q := u.Query()
	for option := range q {
		if option != "ca" && option != "cert" && option != "key" {
			return nil, fmt.Errorf("address has the unknown option %q: valid options are ca, cert and key", option)
		}
	}
	if scheme == "etcds" || len(q) > 0 {
		a.tls, err = dbtls.Config(q.Get("ca"), q.Get("cert"), q.Get("key"))
		if err != nil {
			return nil, err
		}
	}
	for host := range strings.SplitSeq(a.hosts, ",") {
		endpoint, err := hostPort(host)
		if err != nil {
			return nil, err
		}
		if a.tls != nil {
			a.endpoints = append(a.endpoints, "https://"+endpoint)
		} else {
			a.endpoints = append(a.endpoints, "http://"+endpoint)
		}
	}
	return a, nil
}

func hostPort(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil { // there is no port
		host = strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
		port = defaultPort
	}
	if _, err := net.LookupPort("tcp", port); err != nil || host == "" || strings.ContainsAny(host, "[]") || (strings.Contains(host, ":") && net.ParseIP(host) == nil) {
		return "", fmt.Errorf("address has the invalid host %q: want name:port, with commas between several", text)
	}
	return net.JoinHostPort(host, port), nil
}
