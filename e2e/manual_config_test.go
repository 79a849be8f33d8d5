package e2e

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
	"golang.org/x/crypto/bcrypt"

	"roost/internal/format/pki/pkitest"
)

// TestEveryConfigurationInTheManualIsValid runs roost check on each YAML block of the manual, and
// accepts no warning or note.
//
// A block is a whole file, or an excerpt that begins at a top-level setting. The test adds the pools
// that an excerpt leaves out, and creates the files that it names. The block's fence may have a second
// word: "service" for an agent's file, and the name of the program for any other YAML.
func TestEveryConfigurationInTheManualIsValid(t *testing.T) {
	t.Parallel()
	fence := regexp.MustCompile("(?ms)^ *```ya?ml *(\\w*)\n(.*?)^ *```$")
	dir := manualFiles(t)
	checked := 0
	for _, page := range manualPages(t) {
		text := readText(t, page)
		for _, at := range fence.FindAllStringSubmatchIndex(text, -1) {
			kind := text[at[2]:at[3]]
			block := text[at[4]:at[5]]
			place := fmt.Sprintf("%s:%d", page, 1+strings.Count(text[:at[0]], "\n"))
			args := []string{"check"}
			hasPools := strings.Contains(block, "pools:")
			switch kind {
			case "":
				block = completeExcerpt(t, place, block)
			case "service":
				args = append(args, "--services")
			case "compose", "kubernetes", "prometheus":
				continue
			default:
				t.Fatalf("%s: unknown kind of YAML block %q", place, kind)
			}
			block = strings.ReplaceAll(block, " /etc/", " "+string(dir)+"/etc/")
			file := dir.write(t, "roost.yaml", []byte(block))
			out, errs, code := command(t, patience, string(dir), roostBinary(t), append(args, file)...)
			if code != 0 || strings.Contains(out+errs, "warning") || (hasPools && strings.Contains(errs, "note:")) {
				t.Errorf("%s: roost check exited with %d, want 0 and no warning or note:\n%s%s\nchecked file:\n%s", place, code, out, errs, block)
			}
			checked++
		}
	}
	if checked < 40 {
		t.Errorf("checked %d configurations, want at least 40", checked)
	}
}

// manualPages returns the Markdown files that users read.
func manualPages(t *testing.T) []string {
	t.Helper()
	pages := []string{"../README.md", "../CHANGELOG.md"}
	for _, folder := range []string{"../docs", "../examples"} {
		err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			if filepath.Ext(path) == ".md" {
				pages = append(pages, path)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return pages
}

// completeExcerpt adds the pools that the routes of a block name, if the block defines none.
func completeExcerpt(t *testing.T, place, block string) string {
	t.Helper()
	var file struct {
		Routes                     []struct{ Pool string }
		Pools, Services, Announced any
	}
	if err := yaml.Unmarshal([]byte(block), &file); err != nil {
		t.Fatalf("%s: %v", place, err)
	}
	if file.Pools != nil || file.Services != nil || file.Announced != nil {
		return block
	}
	pools := map[string]any{}
	for _, route := range file.Routes {
		if route.Pool != "" {
			pools[route.Pool] = map[string]string{"nodes": "10.0.0.11:8080"}
		}
	}
	if len(pools) == 0 {
		pools["app"] = map[string]string{"nodes": "10.0.0.11:8080"}
	}
	added, err := yaml.Marshal(map[string]any{"pools": pools})
	if err != nil {
		t.Fatal(err)
	}
	if file.Routes != nil && !strings.Contains(block, "listeners:") && strings.Contains(block, "mqtt:") {
		block += "listeners: { devices: { address: \":1883\", protocol: tcp } }\n"
	}
	return block + string(added)
}

// manualFiles returns a directory with the files that the manual's configurations name.
func manualFiles(t *testing.T) files {
	t.Helper()
	dir := files(t.TempDir())
	for _, folder := range []string{"certs", "etc/nginx/conf.d", "etc/haproxy", "etc/caddy"} {
		if err := os.MkdirAll(filepath.Join(string(dir), folder), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	authority := pkitest.New(t, "manual")
	for _, name := range []string{"certs/example.com", "example.com", "example.org", "lb", "lb-client"} {
		dir.pair(t, name, authority.Issue(t, nil, filepath.Base(name)))
	}
	local := authority.Issue(t, nil, "localhost")
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := x509.MarshalPKIXPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}
	secret := []byte(base64.StdEncoding.EncodeToString([]byte(strings.Repeat("k", 32))))
	for name, contents := range map[string][]byte{
		"cert.pem":         local.PEM,
		"key.pem":          local.KeyPEM,
		"devices-ca.pem":   authority.PEM,
		"internal-ca.pem":  authority.PEM,
		"idp.jwks":         pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: signer}),
		"admins.htpasswd":  append([]byte("ann:"), hash...),
		"gossip.key":       secret,
		"balancer.key":     secret,
		"pay.token":        secret,
		"meters.csv":       []byte("M-0001,acme\n"),
		"tenants.csv":      []byte("acme,a\n"),
		"maintenance.html": []byte("<p>Back soon"),
		"robots.txt":       []byte("User-agent: *\n"),
		"caddy.tmpl":       []byte("# generated\n"),
	} {
		dir.write(t, name, contents)
	}
	return dir
}
