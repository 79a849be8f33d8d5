package main

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"roost/internal/config"
	"roost/internal/core"
)

func TestRoostAcceptsItsConfigurationInEachCaseOfSettings(t *testing.T) {
	h := testHarness(t, 0.1)
	var err error
	if h.tls, err = makeCertificate(h.dir, ecdsaKey); err != nil {
		t.Fatal(err)
	}
	for _, c := range settingsCases() {
		c.Pools = min(c.Pools, 3)
		s, err := h.newSetup(found{}, c, []int{5001, 5002, 5003, 5004})
		if err != nil {
			t.Fatal(err)
		}
		log, err := s.createAccessLog()
		if err != nil {
			t.Fatal(err)
		}
		log.Close()
		_, files, _ := roost(s)
		path := slices.Collect(maps.Keys(files))[0]
		cfg, ds := config.Parse(path, []byte(files[path]))
		if cfg == nil {
			t.Fatalf("%s: the configuration is invalid: %v", c.Name, ds)
		}
		health := cfg.Pools[0].Health
		if c.Kind == Checking && (health.Interval != checkInterval || health.Kind == core.HealthNone || (health.Kind == core.HealthHTTP) != c.HTTPChecks) {
			t.Errorf("%s: the checks have the settings %+v", c.Name, health)
		}
	}
}

func TestAProxyThatSkipsChecksIsInvalid(t *testing.T) {
	c := Case{Nodes: 1000}
	if err := c.checkRate(5100, 10*time.Second); err != nil {
		t.Error(err)
	}
	if err := c.checkRate(4000, 10*time.Second); err == nil || !strings.Contains(err.Error(), "instead of 5000") {
		t.Errorf("checkRate for 4,000 of 5,000 checks = %v, want an error", err)
	}
}

func TestActiveOpensAreReadFromTheirColumn(t *testing.T) {
	n, err := parseActiveOpens("Ip: Forwarding\nIp: 1\nTcp: MaxConn ActiveOpens PassiveOpens\nTcp: -1 42 7\n")
	if n != 42 || err != nil {
		t.Errorf("parseActiveOpens = %d, %v; want 42", n, err)
	}
}

func TestBrowsingClientDecompressesEachNewBody(t *testing.T) {
	want := jsonBody(pathJSON3K)
	l := newGzipLoader(Load{Case: Case{Path: pathJSON3K}})
	for range 2 {
		if err := l.count("zstd", zstd.EncodeTo(nil, want), want); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.count("zstd", zstd.EncodeTo(nil, bytes.ToUpper(want)), want); !errors.Is(err, errWrong) {
		t.Errorf("count for other content = %v, want %v", err, errWrong)
	}
	if err := l.count("", want, want); err != nil || l.compressed.Load() != 2 || l.plain.Load() != 1 {
		t.Errorf("counted %d compressed and %d uncompressed, error %v; want 2 and 1", l.compressed.Load(), l.plain.Load(), err)
	}
}
