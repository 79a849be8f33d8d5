package scrimplb

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"
)

func app(name string, domains ...string) Application {
	if domains == nil {
		domains = []string{name + ".example.com"}
	}
	return Application{Name: name, ListenPort: "443", Port: "3000", Protocol: "http", Domains: domains}
}

func toJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

func write(t testing.TB, name, text string) string {
	t.Helper()
	os.MkdirAll(filepath.Dir(name), 0o700)
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func load(t testing.TB, text string) (*File, error) {
	return Load(write(t, filepath.Join(t.TempDir(), "scrimp.json"), text))
}

func TestConfigFilesKeepScrimplbSemantics(t *testing.T) {
	for keys, change := range map[string]func(*File){
		`"load-balancer-config": null`: func(*File) {},
		`"load-balancer-config": {"push-period": "", "generator": ""}, "comment": [1]`: func(*File) {},
		`"backend-config": {"applications": [{"listen-port": "80"}]}`:                  func(*File) {},
		`"Bind-Address": "fd00::1", "PORT": "7"`:                                       func(f *File) { f.Bind = netip.MustParseAddrPort("[fd00::1]:7") },
		`"provider": "Manual", "provider-config": {"IP": "[fd00::1]"}`: func(f *File) {
			f.Provider = "manual"
			f.Seed = "[fd00::1]:9999"
		},
		`"provider": "manual", "provider-config": {"ip": "fd00::1", "port": "7"}`: func(f *File) {
			f.Provider = "manual"
			f.Seed = "[fd00::1]:7"
		},
		`"provider": "manual", "provider-config": {"ip": "lb.internal"}`: func(f *File) {
			f.Provider = "manual"
			f.Seed = "lb.internal:9999"
		},
		`"provider": "S3", "provider-config": {"bucket": "b", "region": "r"}`: func(f *File) {
			f.Provider = "s3"
			f.Bucket = "b"
			f.Region = "r"
			f.Key = "scrimplb"
		},
		`"load-balancer-config": {"push-period": "5s", "push-jitter": "1s"}`: func(f *File) {
			f.PushPeriod = 5 * time.Second
			f.Jitter = time.Second
		},
		`"load-balancer-config": {"jitter": "0s", "push-jitter": "1s"}`: func(f *File) { f.Jitter = 0 },
		`"load-balancer-config": {"generator": "nginx", "generator-target": "/a.conf"}`: func(f *File) {
			f.Generator = "nginx"
			f.Target = "/a.conf"
		},
		`"load-balancer-config": {"generator-stdout": true, "tls-key-location": "/key"}`: func(f *File) {
			f.Stdout = true
			f.TLSKey = "/key"
		},
	} {
		want := &File{LB: true, Resolver: "ipv6", Bind: netip.MustParseAddrPort("0.0.0.0:9999"), PushPeriod: time.Minute, Jitter: 5 * time.Second,
			Generator: "dummy", TLSChain: "/etc/ssl/chain.pem", TLSKey: "/etc/ssl/key.pem"}
		change(want)
		text := "{\r\n" + `"lb": true, "resolver": "IPv6", ` + keys + "}"
		for _, saved := range []string{text, "\ufeff" + text, "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"} {
			got, err := load(t, saved)
			if err != nil {
				t.Fatalf("Load(%q): %v", saved, err)
			}
			got.Warnings = nil
			if !reflect.DeepEqual(got, want) {
				t.Errorf("Load(%q):\n got %+v\nwant %+v", saved, got, want)
			}
		}
	}
}

func TestInvalidFileErrorNamesTheKey(t *testing.T) {
	lb := func(keys string) string { return `{"lb": true, "resolver": "dummy", ` + keys + "}" }
	backend := func(old, new string) string {
		return `{"backend-config": {"applications": [` + toJSON(app("good")) + "," + strings.Replace(toJSON(app("shop")), old, new, 1) + "]}}"
	}
	var many []Application
	for i := range 30 {
		many = append(many, app(fmt.Sprintf("%.12x", sha256.Sum256([]byte{byte(i)}))))
	}
	for _, c := range [][2]string{
		{"", "line 1: invalid JSON"},
		{"{\n\"lb\": true,\n}", "line 3: invalid JSON"},
		{"[]", "line 1: must be an object"},
		{`{"lb": "yes"}`, "lb: must be true or false"},
		{`{"lb": true}`, "resolver: a load balancer needs a resolver"},
		{`{"lb": true, "resolvr": "ec2"}`, `"resolvr": this key has no effect`},
		{`{"lb": true, "resolver": "gce"}`, `resolver: "gce" is not one of`},
		{lb(`"port": 9999`), "port: must be a string, in quotes"},
		{lb(`"port": "70000"`), `port: "70000" is not a port`},
		{lb(`"bind-address": "eth0"`), "bind-address: "},
		{lb(`"provider": "gcs"`), `provider: "gcs" is not one of dummy, manual, s3`},
		{lb(`"provider": "manual"`), "provider-config.ip: required by the provider manual"},
		{lb(`"provider": "manual", "provider-config": {"ip": "10.0.0.1:9999"}`), "provider-config.ip: "},
		{lb(`"provider": "s3", "provider-config": {"bucket": "b"}`), "provider-config.region: "},
		{lb(`"provider": "s3", "provider-config": {"region": "r"}`), "provider-config.bucket: "},
		{lb(`"load-balancer-config": {"push-period": "60"}`), "load-balancer-config.push-period: "},
		{lb(`"load-balancer-config": {"jitter": "-1s"}`), "load-balancer-config.jitter: "},
		{lb(`"load-balancer-config": {"generator": "apache"}`), "load-balancer-config.generator: "},
		{"{}", "backend-config.applications: a backend needs at least one"},
		{backend(`"443"`, `"80"`), "backend-config.applications[1].listen-port: port 80 only redirects"},
		{backend(`"3000"`, `3000`), "backend-config.applications[1].application-port: must be a string"},
		{backend(`"http"`, `"tcp"`), "backend-config.applications[1].protocol: "},
		{backend(`"shop"`, `"my shop"`), "backend-config.applications[1].name: "},
		{backend(`"shop.example.com"`, ``), "backend-config.applications[1].domains: an application needs at least one"},
		{backend(`.com`, `.com;`), `backend-config.applications[1].domains: "shop.example.com;" is not a host name`},
		{`{"backend-config": {"applications": ` + toJSON(many) + "}}", "backend-config.applications: 30 applications don't fit into the 512 bytes"},
	} {
		if _, err := load(t, c[0]); err == nil || !strings.Contains(err.Error(), "scrimp.json: "+c[1]) {
			t.Errorf("Load(%q) error:\n got %v\nwant it to contain %s", c[0], err, c[1])
		}
	}
}

func TestInvalidApplicationFileIsSkippedWithAWarning(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/README", "hello")
	write(t, dir+"/a.scrimp.json", toJSON(app("a", "no/host")))
	write(t, dir+"/deep/er/any-name", toJSON(app("Shop", "WWW.example.com", "example.com")))
	syscall.Mkfifo(dir+"/pipe", 0o600)
	f, err := load(t, `{"backend-config": {"applications": [`+toJSON(app("inline"))+`], "application-config-dir": `+toJSON(dir)+`}}`)
	if err != nil {
		t.Fatal(err)
	}
	if want := []Application{app("inline"), app("Shop", "WWW.example.com", "example.com")}; !reflect.DeepEqual(f.Applications, want) {
		t.Errorf("Applications = %v, want %v", f.Applications, want)
	}
	contains(t, strings.Join(f.Warnings, "\n"), "README: line 1: invalid JSON", "a.scrimp.json: domains: ", "pipe: not a file")

	f, err = load(t, `{"backend-config": {"applications": [`+toJSON(app("inline"))+`], "application-config-dir": `+toJSON(dir+"/missing")+`}}`)
	if err != nil {
		t.Fatal(err)
	}
	contains(t, strings.Join(f.Warnings, "\n"), "missing is skipped: no such file")
}

func contains(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("the result does not contain %q:\n%s", part, text)
		}
	}
}

func FuzzFile(f *testing.F) {
	f.Add(`{"lb": true, "resolver": "ec2", "provider": "manual", "provider-config": {"ip": "[::1]"}, "load-balancer-config": {"jitter": "0s"}}`)
	f.Add(`{"backend-config": {"applications": [` + toJSON(app("shop")) + "]}}")
	f.Fuzz(func(t *testing.T, text string) {
		r := &report{}
		if file, _ := parse(r, []byte(text)); r.err() == nil && (!file.Bind.IsValid() || (file.LB && (file.PushPeriod <= 0 || file.Jitter+1 <= 0))) {
			t.Errorf("parse accepted %+v, want an error for an invalid bind address, push period or jitter", file)
		}
	})
}
