package scrimplb

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/config"
)

const (
	defaultPort = "9999"
	// maxDirEntries limits the walk of application-config-dir, in case it names the wrong tree.
	maxDirEntries = 10_000
)

// File is a parsed scrimp.json, with defaults filled in.
type File struct {
	LB       bool
	Bind     netip.AddrPort
	Provider string // "", dummy, manual or s3
	Resolver string // "", dummy, ec2, ipv6 or ipv4

	Seed                string // host:port, for the manual provider
	Bucket, Region, Key string // for the s3 provider

	PushPeriod, Jitter time.Duration
	Generator          string // dummy or nginx
	Target             string // path of nginx's file; empty if none is written
	Stdout             bool
	TLSChain, TLSKey   string

	Applications []Application

	Warnings []string
}

// Load reads a configuration file and the directory of applications that it names. The error has
// one line per invalid key.
func Load(name string) (*File, error) {
	text, err := readFile(name, maxFile)
	if err != nil {
		return nil, err
	}
	r := &report{file: name}
	f, dir := parse(r, text)
	if !f.LB && r.err() == nil {
		f.readDirectory(r, dir)
		if len(f.Applications) == 0 {
			r.fail("backend-config.applications", `a backend needs at least one application, here or in application-config-dir; a balancer needs "lb": true`)
		} else if _, err := f.announcement().encode(); err != nil {
			r.fail("backend-config.applications", "%v", err)
		}
	}
	if err := r.err(); err != nil {
		return nil, errors.New(strings.Join(append(r.errors, r.warnings...), "\n")) // a misspelled key often explains a missing one
	}
	f.Warnings = r.warnings
	return f, nil
}

// parse parses a configuration file. It also returns the directory of applications, or "".
func parse(r *report, text []byte) (f *File, dir string) {
	f = &File{}
	root := r.document(text)
	root.get("lb", &f.LB, "true or false")
	bind := root.text("bind-address", "0.0.0.0")
	ip, err := netip.ParseAddr(strings.Trim(bind, "[]"))
	if err != nil {
		root.fail("bind-address", "%.80q is not an IP address", bind)
	}
	f.Bind = netip.AddrPortFrom(ip, root.port("port"))
	f.Provider = root.choice("provider", "", "dummy", "manual", "s3")
	f.readProvider(root.object("provider-config"))
	f.Resolver = root.choice("resolver", "", "dummy", "ec2", "ipv6", "ipv4")
	if f.LB && f.Resolver == "" {
		root.fail("resolver", "a load balancer needs a resolver: dummy, ec2, ipv6 or ipv4")
	}
	balancer := root.object("load-balancer-config")
	backend := root.object("backend-config")
	if f.LB {
		f.readBalancer(balancer)
	} else {
		for _, o := range backend.objects("applications") {
			f.Applications = append(f.Applications, readApplication(o))
		}
		dir = backend.path("application-config-dir")
		backend.warnOfUnread()
	}
	root.warnOfUnread()
	return f, dir
}

func (f *File) readProvider(o *object) {
	need := func(key string) string {
		text := o.text(key, "")
		if text == "" {
			o.fail(key, "required by the provider %s", f.Provider)
		}
		return text
	}
	switch f.Provider {
	case "":
		o.report.warn("provider", "not set, so this machine waits until others join it")
	case "manual":
		var ok bool
		ip := need("ip")
		port := o.port("port")
		f.Seed, ok = seedAddress(ip, strconv.Itoa(int(port)))
		if !ok && port != 0 {
			o.fail("ip", "%.80q is not an address or a host name; set the port with its own key", ip)
		}
	case "s3":
		f.Bucket = need("bucket")
		f.Region = need("region")
		f.Key = o.text("key", "scrimplb")
	}
	o.warnOfUnread()
}

// seedAddress joins and validates host and port. An IPv6 host may have brackets.
func seedAddress(host, port string) (address string, ok bool) {
	address, err := config.Member(net.JoinHostPort(strings.Trim(host, "[]"), port))
	return address, err == nil && host != ""
}

func (f *File) readBalancer(o *object) {
	f.PushPeriod = max(o.duration("push-period", time.Minute), time.Second)
	f.Jitter = o.duration("jitter", o.duration("push-jitter", 5*time.Second)) // scrimplb's own examples use push-jitter
	f.Generator = o.choice("generator", "dummy", "dummy", "nginx")
	f.Target = o.path("generator-target")
	if f.Target != "" && f.Generator == "dummy" {
		f.Target = ""
		o.report.warn(o.prefix+"generator-target", `nothing is written there without "generator": "nginx"`)
	}
	o.get("generator-stdout", &f.Stdout, "true or false")
	f.TLSChain = o.text("tls-chain-location", "/etc/ssl/chain.pem")
	f.TLSKey = o.text("tls-key-location", "/etc/ssl/key.pem")
	o.warnOfUnread()
}

func readApplication(o *object) Application {
	a := Application{Name: o.text("name", ""), ListenPort: o.text("listen-port", ""), Port: o.text("application-port", ""), Protocol: o.text("protocol", "")}
	o.get("domains", &a.Domains, `a list of strings, such as ["example.com"]`)
	for _, pattern := range a.check(o.fail).patterns {
		o.report.warn(o.prefix+"domains", "balancers that run Roost ignore the pattern %.80q", pattern)
	}
	o.warnOfUnread()
	return a
}

// readDirectory adds an application for each file under dir. Invalid files only cause warnings.
func (f *File) readDirectory(r *report, dir string) {
	if dir == "" {
		return
	}
	const key = "backend-config.application-config-dir"
	entries := 0
	fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // never returns an error
		entries++
		if entries > maxDirEntries {
			r.fail(key, "%s has more than %d files", dir, maxDirEntries)
			return fs.SkipAll
		}
		name = filepath.Join(dir, name)
		if err != nil {
			r.warn(key, "%s is skipped: %v", name, cmp.Or(errors.Unwrap(err), err))
		} else if !entry.IsDir() {
			if err := f.addApplication(r, name); err != nil {
				r.warn(key, "skipped: %s", strings.ReplaceAll(err.Error(), "\n"+name+":", ";"))
			}
		}
		return nil
	})
}

func (f *File) addApplication(r *report, name string) error {
	text, err := readFile(name, maxFile)
	if err != nil {
		return err
	}
	own := &report{file: name}
	a := readApplication(own.document(text))
	if err := own.err(); err != nil {
		return err
	}
	if _, err := (announcement{typeBackend, append(slices.Clip(f.Applications), a)}).encode(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	f.Applications = append(f.Applications, a)
	r.warnings = append(r.warnings, own.warnings...)
	return nil
}

func (f *File) announcement() announcement {
	if f.LB {
		return announcement{Type: typeBalancer}
	}
	return announcement{typeBackend, f.Applications}
}
