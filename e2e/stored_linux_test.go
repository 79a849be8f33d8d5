package e2e

import (
	"archive/zip"
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"roost/e2e/releasetest"
	"roost/internal/cli/buildversion"
	"roost/internal/store/dbtest"
	"roost/internal/store/etcdtest"
)

var storedRelease = flag.String("stored.release", "", "keep the data that TestStoredDataOfThisVersionOpens writes, as the fixture of the release with this `number`")

// A storedForm is a part of the data that Roost stores. Each fixture has a folder for it.
type storedForm struct {
	name  string
	since string // the first release that stores it
	// server, if set, starts the shared store that holds the data.
	server func(*testing.T) storeServer
	// fill lets the binary of the fixture's release write the data. check opens copies of it with the binary under test.
	fill, check func(*testing.T, *fixture)
}

func storedForms() []storedForm {
	postgres := func(t *testing.T) storeServer { return dbtest.Start(t, dbtest.PostgreSQL) }
	mysql := func(t *testing.T) storeServer { return dbtest.Start(t, dbtest.MariaDB) }
	etcd := func(t *testing.T) storeServer { return etcdtest.Start(t) }
	return []storedForm{
		{"mysql", "0.1.0", mysql, fillSharedStore, checkSharedStore},
		{"postgres", "0.1.0", postgres, fillSharedStore, checkSharedStore},
		{"etcd", "0.1.0", etcd, fillSharedStore, checkSharedStore},
		{"sqlite", "0.1.0", nil, fillLocalStore, checkLocalStore},
		{"fnlb", "0.1.0", nil, fillFnlbNodes, checkFnlbNodes},
		{"cluster", "0.1.0", nil, fillCluster, checkCluster},
		{"bucket", "0.2.0", nil, fillBucket, checkBucket},
		{"sources", "0.2.0", nil, fillSources, checkSources},
		{"rooms", "0.2.0", nil, fillRooms, checkRooms},
		{"services", "0.3.0", nil, fillTraits, checkTraits},
		{"certificates", "0.3.0", nil, fillCertificates, checkCertificates},
		{"sessions", "0.3.0", nil, fillSessions, checkSessions},
		{"groups", "0.3.0", nil, fillGroups, checkGroups},
		{"data", "0.10.0", nil, fillData, checkData},
		{"tenants", "0.11.0", nil, fillTenants, checkTenants},
		{"aside", "0.11.0", nil, fillEditsAside, checkEditsAside},
		{"balancers", "0.12.0", nil, fillBalancers, checkBalancers},
	}
}

// forStoredForms runs a parallel subtest for each form, and returns when all have ended.
func forStoredForms(t *testing.T, test func(*testing.T, storedForm, storeServer)) {
	serveStoredNodes(t)
	t.Run("forms", func(t *testing.T) {
		for _, form := range storedForms() {
			t.Run(form.name, func(t *testing.T) {
				t.Parallel()
				var server storeServer
				if form.server != nil {
					server = form.server(t)
				}
				test(t, form, server)
			})
		}
	})
}

func fixtureFile(release string) string { return filepath.Join("testdata", "stored", release+".zip") }

// TestStoredDataOfEveryReleaseOpens opens the committed fixtures. It builds no release.
func TestStoredDataOfEveryReleaseOpens(t *testing.T) {
	dir := t.TempDir()
	for _, release := range releasetest.All() {
		archive, err := zip.OpenReader(fixtureFile(release))
		if err != nil {
			t.Fatalf("release %s has no fixture, which make release writes: %v", release, err)
		}
		defer archive.Close()
		if err := os.CopyFS(filepath.Join(dir, release), archive); err != nil {
			t.Fatal(err)
		}
	}
	forStoredForms(t, func(t *testing.T, form storedForm, server storeServer) {
		// A balancer waits seconds for its former peers before it serves, so all releases are checked at once.
		var checks sync.WaitGroup
		defer checks.Wait()
		for _, release := range releasetest.All() {
			f := &fixture{dir: filepath.Join(dir, release, form.name), release: release, server: server}
			if f.since(form.since) {
				checks.Go(func() { t.Run(release, func(t *testing.T) { form.check(t, f) }) })
			}
		}
	})
}

// TestStoredDataOfThisVersionOpens fills every form with the binary under test, and opens the result. With -stored.release, it
// is the script that writes a fixture.
func TestStoredDataOfThisVersionOpens(t *testing.T) {
	dir := t.TempDir()
	release := buildversion.Number
	if *storedRelease != "" {
		release = *storedRelease
	}
	forStoredForms(t, func(t *testing.T, form storedForm, server storeServer) {
		f := &fixture{dir: filepath.Join(dir, form.name), release: release, server: server}
		if !f.since(form.since) {
			return
		}
		t.Run("fill", func(t *testing.T) { form.fill(t, f) })
		if f.exists() && !t.Failed() && *storedRelease == "" {
			t.Run("check", func(t *testing.T) { form.check(t, f) })
		}
	})
	if *storedRelease != "" && !t.Failed() {
		writeFixture(t, dir, release)
	}
}

func writeFixture(t *testing.T, dir, release string) {
	for _, form := range storedForms() {
		f := &fixture{dir: filepath.Join(dir, form.name), release: release}
		if f.since(form.since) && !f.exists() {
			missing(t, "no fixture was written, because a program for the form "+form.name+" is not installed")
		}
	}
	if _, err := os.Stat(fixtureFile(release)); err == nil && releasetest.Commit(release) != "" {
		t.Fatalf("%s holds the data of a release, and must not be replaced", fixtureFile(release))
	}
	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	if err := archive.AddFS(os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(fixtureFile(release), packed.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Log("wrote", fixtureFile(release))
}
