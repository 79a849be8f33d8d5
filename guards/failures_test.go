package guards

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestEachRowOfTheFailureTableIsAsserted ties the table "When something fails" in docs/reference/clusters.md to the tests that assert its
// effects, and to the benchmarks that assert its times. Update this list when you add a row or change a time.
func TestEachRowOfTheFailureTableIsAsserted(t *testing.T) {
	rows := []struct{ failure, times, tests string }{
		{"a balancer", "6 s", "TestClusterKeepsServingWhenTheLeaderIsKilled BenchmarkLeaderFailure"},
		{"the leader", "6 s; 8 s", "TestAnotherBalancerTakesTheLeaseOfOneThatWasKilled BenchmarkLeaderFailure"},
		{"a node", "", "TestKilledNodeFailsOnlyWhatWasInFlightOnIt TestAllBalancersAgreeOnTheHomesOfADeadNodesKeys BenchmarkAgreementOnDeadNode"},
		{"the network between a balancer and a node", "", "TestRequestsToAnUnreachableNodeAreRetriedElsewhere " +
			"TestANodeThatIsOutOfReachIsReachedThroughAnotherBalancer BenchmarkRetryAfterSilentCut BenchmarkSingleFaults"},
		{"the disk of a balancer", "", "TestLeadershipLeavesAReadOnlyBalancer TestUpgradeOnAFullDiskMovesNoKey TestClusterKeepsItsPromisesUnderFaults BenchmarkSingleFaults"},
		{"the shared database", "", "TestStoreOutageStopsOnlyChanges TestNodesAreReplacedWhileTheStoreIsDown TestEachProblemIsReportedEverywhere BenchmarkSingleFaults"},
		{"the network between a balancer and the database", "", "BenchmarkSingleFaults"},
		{"the primary of a database, if the URL names all hosts", "10 s", "TestThePrimaryIsFollowedAfterAFailOver BenchmarkPrimaryFailover"},
		{"the clock of a balancer, if it is more than 5 minutes ahead and there is no shared database", "",
			"TestAClockThatIsAheadIsNotFollowed TestBalancersRouteAlikeAfterAClockWasAhead TestMendPropagatesChangesRejectedForClockSkew"},
		{"the same, if it is more than 5 minutes behind", "", "TestAClockThatIsAheadIsNotFollowed TestSeedsThatOnceFailed"},
		{"the network between balancers", "10 s", "TestASplitNetworkIsServedAndHeals TestStaleReportsAreDropped BenchmarkHealedSplit BenchmarkSingleFaults"},
		{"a backup of the database is restored", "5 s", "TestARestoredBackupMovesNothing BenchmarkRestoredBackup"},
	}
	var want, got []string
	declared := testNames(t, "e2e", "internal/cli", "internal/plan/loads", "internal/plan/edits/replica", "internal/store/sqlstore", "sim")
	for _, row := range rows {
		want = append(want, row.failure+": "+row.times)
		for name := range strings.FieldsSeq(row.tests) {
			if !slices.Contains(declared, name) {
				t.Errorf("the row %q lists the test %s, which does not exist", row.failure, name)
			}
		}
	}
	_, section, _ := strings.Cut(prose(t, "docs/reference/clusters.md"), "| what fails |")
	table, _, _ := strings.Cut(section, "\n\n")
	seconds := regexp.MustCompile(`(about )?[\d.]+ s\b`)
	for _, line := range strings.Split(table, "\n")[2:] {
		failure := strings.TrimSpace(strings.Split(line, "|")[1])
		got = append(got, failure+": "+strings.Join(seconds.FindAllString(line, -1), "; "))
	}
	if !slices.Equal(got, want) {
		t.Errorf("docs/reference/clusters.md has the failures and times\n%s\n\nbut these are asserted:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// testNames returns the tests and benchmarks in some directories.
func testNames(t *testing.T, dirs ...string) (names []string) {
	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Benchmark)\w+)`)
	for _, dir := range dirs {
		files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range declaration.FindAllSubmatch(text, -1) {
				names = append(names, string(m[1]))
			}
		}
	}
	return names
}
