package scrimplb

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/memberlist"
)

const (
	typeBalancer = "load-balancer"
	typeBackend  = "backend"

	// maxUnpacked limits the size of a decompressed announcement. The largest realistic
	// announcement takes 4 KB.
	maxUnpacked = 32 << 10
	// maxAnnounced is the maximum number of applications per member.
	maxAnnounced = 128
	// maxName is the maximum length of an application's name. It leaves room for a port and a
	// number in pool and route names.
	maxName = 52
)

// announcement describes a member. It is sent as memberlist metadata.
type announcement struct {
	Type         string        `json:"type"`
	Applications []Application `json:"applications,omitempty"`
}

// Application is an application exactly as written in the file. It is announced without
// normalization, because an old balancer would treat two spellings as two applications with the
// same name, and nginx would reject the resulting file.
type Application struct {
	Name       string   `json:"name"`
	ListenPort string   `json:"listen-port"`
	Port       string   `json:"application-port"`
	Protocol   string   `json:"protocol"`
	Domains    []string `json:"domains"`
}

func (a announcement) encode() ([]byte, error) {
	text, _ := json.Marshal(a) // marshaling strings and writing to a buffer cannot fail
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	w.Write(text)
	w.Close()
	if packed.Len() > memberlist.MetaMaxSize || len(text) > maxUnpacked || len(a.Applications) > maxAnnounced {
		return nil, fmt.Errorf("%d applications don't fit into the %d bytes that scrimplb's gossip allows per machine", len(a.Applications), memberlist.MetaMaxSize)
	}
	return packed.Bytes(), nil
}

func decode(packed []byte) (a announcement, err error) {
	if len(packed) > memberlist.MetaMaxSize { // memberlist checks the size only when sending
		return a, fmt.Errorf("announcement exceeds %d bytes", memberlist.MetaMaxSize)
	}
	r, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return a, err
	}
	text, err := io.ReadAll(io.LimitReader(r, maxUnpacked+1))
	if err != nil {
		return a, err
	}
	if len(text) > maxUnpacked {
		return a, fmt.Errorf("announcement decompresses to more than %d bytes", maxUnpacked)
	}
	// A value of the wrong type is left empty, so that check rejects only that application.
	if err := json.Unmarshal(text, &a); err != nil && !errors.As(err, new(*json.UnmarshalTypeError)) {
		return announcement{}, err
	}
	switch {
	case a.Type == typeBalancer:
		a.Applications = nil
	case a.Type != typeBackend:
		return announcement{}, fmt.Errorf("announcement has unknown type %.40q", a.Type)
	case len(a.Applications) > maxAnnounced:
		return announcement{}, fmt.Errorf("announcement has more than %d applications", maxAnnounced)
	}
	return a, nil
}

// anyHost is nginx's conventional name for a catch-all server.
const anyHost = "_"

// checked is a validated application in normalized form.
type checked struct {
	name, protocol   string
	listenPort, port uint16
	hosts            []string // sorted
	patterns         []string // domains that only nginx could match
}

// check validates and normalizes a. It calls fail for each invalid key.
func (a *Application) check(fail func(key, format string, args ...any)) checked {
	c := checked{name: strings.ToLower(a.Name), protocol: strings.ToLower(a.Protocol)}
	if !isWord(c.name, "._-") || len(c.name) > maxName {
		fail("name", "%.80q is not 1 to %d letters, digits and ._-", a.Name, maxName)
	}
	c.listenPort = checkPort("listen-port", a.ListenPort, fail)
	if c.listenPort == 80 {
		fail("listen-port", `port 80 only redirects to https; write "443"`)
	}
	c.port = checkPort("application-port", a.Port, fail)
	if c.protocol != "http" && c.protocol != "https" {
		fail("protocol", "%.80q is not one of http, https", a.Protocol)
	}
	for domain := range strings.FieldsSeq(strings.ToLower(strings.Join(a.Domains, " "))) {
		switch host := strings.TrimSuffix(domain, "."); {
		case host == anyHost, isHost(strings.TrimPrefix(host, "*.")):
			c.hosts = append(c.hosts, host)
		case isHost(strings.TrimPrefix(host, ".")): // nginx's short form
			c.hosts = append(c.hosts, host[1:], "*"+host)
		case isHost(strings.TrimSuffix(host, ".*")), domain[0] == '~' && !strings.ContainsAny(domain, `;{}"'#`):
			c.patterns = append(c.patterns, domain)
		default:
			fail("domains", "%.80q is not a host name", domain)
		}
	}
	if len(c.hosts)+len(c.patterns) == 0 {
		fail("domains", "an application needs at least one domain")
	}
	slices.Sort(c.hosts)
	c.hosts = slices.Compact(c.hosts)
	return c
}

func checkPort(key, text string, fail func(key, format string, args ...any)) uint16 {
	port, err := strconv.ParseUint(strings.TrimSpace(text), 10, 16)
	if err != nil || port == 0 {
		fail(key, "%.80q is not a port from 1 to 65535", text)
		return 0
	}
	return uint16(port)
}

func isHost(host string) bool {
	return len(host) <= 251 && strings.TrimLeft(host, "_-") == host &&
		!slices.ContainsFunc(strings.Split(host, "."), func(label string) bool { return !isWord(label, "_-") })
}

func isWord(text, more string) bool {
	return text != "" && len(text) <= 63 && strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789"+more) == ""
}
