package main

// These lists are read-only. TestListedNamesExist checks that their entries exist.
var (
	// smokeTests are the end-to-end tests of make test. They need nothing but Go, and no
	// privileges.
	smokeTests = []string{
		"TestDemoPrintsItsSummary",                                         // functions and caches
		"TestSocketsOfOneRoomMeetOnOneNode",                                // rooms
		"TestASupervisorOfItsOwnKeepsServicesWithoutABalancer",             // services
		"TestAnnouncedServicesOutliveTheBalancerAndItsFile",                // announcements
		"TestUpgradeKeepsAgentNodesWithoutAGap",                            // gossip
		"TestOperatorChangesSurviveAKill",                                  // the store
		"TestAdminAPIReportsTrafficAndEvents",                              // the API and metrics
		"TestTopLeavesTheTerminalAsItWas",                                  // roost top
		"TestAReloadWithThreeMistakesChangesNothingAndNamesThemEverywhere", // reloads
		"TestAnUpgradedProcessEndsAtItsDeadline",                           // upgrades
		"TestFunctionsStayTogetherBehindFnlb",                              // fnlb
	}

	// aloneTests need both cores. They run one at a time, after the others.
	aloneTests = []string{
		"TestAFifthNodeTakesAFifthOf6000Devices",
		"TestThe3000DevicesOfADeadNodeAreServedAgain",
		"TestSlowClientsDoNotDelayOthers",
		"TestASplitNetworkIsServedAndHeals",
		"TestSilentNodeDoesBoundedDamage",
	}

	// slowTests and slowPackages start first, so that they do not delay the end of a suite.
	slowTests = []string{
		"TestARelease",
		"TestUpgradeChainsWorkWithTheReleasedVersion",
		"TestFailingNodeSourcesFailNoRequest",
		"TestStoreOutageStopsOnlyChanges",
		"TestPausedLeaderMakesNoStaleWrites",
		"TestScrimplbIsSwappedOneMachineAfterTheOther",
		"TestTheModuleCanBeRenamed",
		"TestRealProgramsRunAsServices",
		"TestEachProblemIsReportedEverywhere",
	}
	slowPackages = []string{"./internal/services/supervisor", "./internal/serve", "./internal/traffic/reactor", "./sim"}

	// sequentialPackages share no memory between goroutines, and are slow under the race detector,
	// so the race suite leaves them out. Tests of the packages that call them concurrently, such as
	// serve and control, still run their code with it.
	sequentialPackages = []string{"./bench/replay", "./sim", "./internal/config", "./internal/render", "./internal/plan/intent",
		"./internal/plan/moves", "./internal/plan/place", "./internal/services/lifecycle", "./internal/traffic/h1"}

	// sequentialTests are the same for single tests of other packages: each runs in one goroutine.
	sequentialTests = map[string][]string{
		"./.": {"TestLinksInDocsResolve", "TestTheArchitecturePageHasEveryPackage", "TestTidy", "TestArchitecture",
			"TestTheRootPackageImportsOnlyTheStandardLibrary"},
		"./internal/cli/top": {"FuzzScreen"},
		"./internal/plan/control": {"TestProbesAreNotLeftToPeersThatDoNotReport", "TestPreviewMatchesTheAppliedChange",
			"TestFailureReportsOfFiftyBalancersAreMergedOnce", "TestThousandNodeFailuresAreReportedTogether",
			"TestNodeWithLiveConnectionsIsFullNotDead"},
		"./internal/traffic/pick": {"TestBeginAgreesWithModel"},
		"./internal/traffic/rate": {"TestMillionClientsDoNotGrowAClusterMember", "TestMillionClientsPassWithoutAllocating",
			"TestClientBelowTheLimitIsNeverRefused", "TestOverloadGetsTheLimitOfOneBalancer"},
		"./internal/traffic/warm": {"TestCameHomeShareIsAccurateAfterNodeFailure"},
	}
)
