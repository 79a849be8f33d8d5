package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
)

// site is a configuration that is large in one respect. Its pool p0 has the nodes n0 and n1, and serves the host h0.example.
type site struct {
	name  string
	usual int
	write func(f *files, size int)
	steps []string           // besides those for all sites
	jobs  map[string]float64 // by step: how much its job grows, if that is more than the site does
}

func sites() []*site {
	ofCaches := slices.Concat(changingSteps(), renderingSteps(), []string{"pools homes 2 --pool p0"})
	return []*site{
		// The number of slots is a power of two, and grows 16 times here. A new table ranks every node in every slot.
		{name: "nodes", usual: 1000, write: onePool("keeps: cache"), steps: ofCaches, jobs: map[string]float64{allSlots: 16, firstStart: 16 * factor}},
		{name: "pools", usual: 300, write: manyPools("keeps: cache"), steps: ofCaches},
		{name: "session-pools", usual: 300, write: manyPools("keeps: sessions"), steps: changingSteps()},
		{name: "session-nodes", usual: 100, write: onePool("keeps: sessions"), steps: changingSteps()},
		{name: "room-nodes", usual: 100, write: onePool("keeps: rooms"),
			steps: append(changingSteps(), "rebalance --pool p0", "rebalance start --pool p0", "rebalance stop --pool p0")},
		{name: "routes", usual: 999, write: manyRoutes(`path: "/shop%d/{item}/*"`), steps: ofCaches},
		{name: "expressions", usual: 999, write: manyRoutes(`path_regex: '^/api/v\d+/shop%d/'`), steps: changingSteps()},
		{name: "pins", usual: 999, write: manyPins, steps: changingSteps()},
		{name: "tenants", usual: 100_000, write: manyTenants,
			steps: []string{"keys compare keys.txt roost.yaml", "keys compare keys.txt roost.yaml --from roost.yaml", "keys wait-held moving",
				"GET /api/v1/pools/p0/keys/hold?key=moving", "nodes drain n1 --dry-run --force", signUp}},
		{name: "certificates", usual: 100, write: manyCertificates},
		{name: "services", usual: 25, write: manyServices,
			steps: []string{"services logs s0", "services stop s0", "GET /api/v1/services/s0", "GET /api/v1/view?service=s0"}},
	}
}

// files holds the parts of a site's configuration, and its other files.
type files struct {
	nodePort            int
	routes, pools, rest strings.Builder
	others              map[string]string
}

// addPool adds a pool, and a route for its host. Every node has its own loopback address.
func (f *files) addPool(number, nodes int, settings string) {
	fmt.Fprintf(&f.routes, "  - { match: { host: h%d.example }, key: \"header:X-Key\", pool: p%[1]d }\n", number)
	fmt.Fprintf(&f.pools, "  p%d:\n    %s\n    health: { probe: none }\n    nodes:\n", number, settings)
	for i := range nodes {
		host := number*nodes + i
		fmt.Fprintf(&f.pools, "      - n%d=127.1.%d.%d:%d\n", i, host/250, host%250+1, f.nodePort)
	}
}

func onePool(settings string) func(*files, int) {
	return func(f *files, size int) { f.addPool(0, size, settings) }
}

func manyPools(settings string) func(*files, int) {
	return func(f *files, size int) {
		for i := range size {
			f.addPool(i, 3, settings)
		}
	}
}

// manyRoutes writes routes of which every other one has an allow list.
func manyRoutes(match string) func(*files, int) {
	return func(f *files, size int) {
		for i := range size {
			allow := ""
			if i%2 == 1 {
				allow = fmt.Sprintf(", allow: [ 10.%d.%d.0/24 ]", i/256, i%256)
			}
			fmt.Fprintf(&f.routes, "  - { match: { %s }, key: \"header:X-Key\", pool: p0%s }\n", fmt.Sprintf(match, i), allow)
		}
		f.addPool(0, 10, "keeps: cache")
	}
}

func manyPins(f *files, size int) {
	f.addPool(0, 10, "keeps: sessions")
	f.pools.WriteString("    pins:\n")
	for i := range size {
		fmt.Fprintf(&f.pools, "      key%d: { nodes: [ n%d ] }\n", i+1, i%10)
	}
}

func manyTenants(f *files, size int) {
	f.addPool(0, 16, "keeps: data\n    tenants: tenants.csv")
	var lines, keys strings.Builder
	for i := range size {
		fmt.Fprintf(&lines, "key%d,n%d\n", i, i%16)
		fmt.Fprintf(&keys, "key%d\n", i)
	}
	f.others["tenants.csv"] = lines.String() + "moving,n0\nmoving,held\n"
	f.others["keys.txt"] = keys.String()
}

func manyServices(f *files, size int) {
	f.addPool(0, 3, "keeps: cache")
	f.rest.WriteString("services:\n")
	for i := range size {
		fmt.Fprintf(&f.rest, "  s%d: { command: [ sleep, \"60\" ], port: 3000 }\n", i)
		fmt.Fprintf(&f.routes, "  - { match: { host: s%d.example }, pool: s%[1]d }\n", i)
		fmt.Fprintf(&f.pools, "  s%d: { service: s%[1]d }\n", i)
	}
}

func manyCertificates(f *files, size int) {
	f.addPool(0, 3, "keeps: cache")
	f.rest.WriteString("tls:\n  certificates:\n")
	for i := range size {
		name := fmt.Sprintf("h%d.example", i)
		f.others[name+".pem"] = selfSigned(name)
		fmt.Fprintf(&f.rest, "    - { cert: %s.pem, key: %[1]s.pem }\n", name)
	}
}

// selfSigned returns a certificate and its key.
func selfSigned(name string) string {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(1, 0, 0)}
	certificate := &pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))}
	private := &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}
	return string(pem.EncodeToMemory(certificate)) + string(pem.EncodeToMemory(private))
}

// must is for calls that fail only if their constant arguments are wrong.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
