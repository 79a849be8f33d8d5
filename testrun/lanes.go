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

	// qualifyTests build releases and packages, or wait for a real failover or reboot. Only make qualify runs them.
	qualifyTests = []string{"TestARelease", "TestTheModuleCanBeRenamed", "TestPatroniExampleWithPatroni", "TestPairExampleWithKeepalived",
		"TestBrokersLoseNoMessageWithRealisticTimes", "TestPackageKeepsDataInRareStops"}

	// aloneTests need both cores, or limit the time of a request. They run one at a time, after the others.
	aloneTests = []string{
		"TestAFifthNodeTakesAFifthOf6000Devices",
		"TestThe3000DevicesOfADeadNodeAreServedAgain",
		"TestSlowClientsDoNotDelayOthers",
		"TestSlowTransfersIn128MiB",
		"TestASplitNetworkIsServedAndHeals",
		"TestSilentNodeDoesBoundedDamage",
		"TestSiteIsDeployedTenTimesUnderLoad",
		"TestContainerIsDeployedTenTimesUnderLoad",
	}

	// waitingTests take over ten seconds, and use under a quarter of a core. They have workers of their own, so that the
	// cores do not idle while these tests wait.
	waitingTests = []string{
		"TestAnAgentStartsAServiceWithItsFirstRequest",
		"TestBalancersShareTheLoadsOfTheirNodes",
		"TestConsulSourceHonoursChecksTokensAndDNS",
		"TestContainersOfPodmanGetTrafficWhileTheyAreHealthy",
		"TestDocumentedKubernetesRoleIsSufficient",
		"TestDrainWhenIdleWaitsForKeysInUse",
		"TestFloatingAddressIsNotAdvertised",
		"TestFnlbNodeTableIsSharedAndSurvivesRestarts",
		"TestGroupsOfRealClientsStayTogether",
		"TestHAProxyDrainsANodeWithoutAReload",
		"TestHungServiceUsesTheFallbackOfItsPool",
		"TestIdleBalancerRarelyWakesUp",
		"TestImageRunsWithDocumentedCommands",
		"TestIssuedIDsOfMCPAndTus",
		"TestKubernetesAcceptsTheManifests",
		"TestLLMExampleWithLlamaCpp",
		"TestNoEditGivesATenantASecondNodeWithoutRemap",
		"TestReleasedStateWithAllFeaturesSurvivesRestartAndRollback",
		"TestRequestsSucceedWhileTheCollectorHangs",
		"TestRequestsToAnUnreachableNodeAreRetriedElsewhere",
		"TestRoostParsesMessagesLikeHAProxyAndNginx",
		"TestScrimplbIsSwappedOneMachineAfterTheOther",
		"TestSessionSurvivesARestartOfItsNodeAndLeavesAfterACrash",
		"TestSingleBalancerKeepsItsMajorityUnderANewName",
		"TestSingleInstanceClosesWebSocketsAndFinishesRequests",
		"TestTutorialCommands",
		"TestUpgradeChainsWorkWithTheReleasedVersion",
		"TestWritingRenewsTheTimeOfAnIdleStopButLoggingDoesNot",
	}

	// slowTests and slowPackages start first, so that they do not delay the end of a suite.
	slowTests = []string{
		"TestARelease",
		"TestBrokersLoseNoMessageWithRealisticTimes",
		"TestBrokersLoseNoMessage",
		"TestUpgradeChainsWorkWithTheReleasedVersion",
		"TestStoredDataOfEveryReleaseOpens",
		"TestFailingNodeSourcesFailNoRequest",
		"TestStoreOutageStopsOnlyChanges",
		"TestClusterKeepsItsPromisesUnderFaults",
		"TestPausedLeaderMakesNoStaleWrites",
		"TestScrimplbIsSwappedOneMachineAfterTheOther",
		"TestTheModuleCanBeRenamed",
		"TestRealProgramsRunAsServices",
		"TestDockerContainersRunAsServices",
		"TestEachProblemIsReportedEverywhere",
		"TestSocketIOPollingSurvivesAddingAndDrainingNodes",
		"TestPHPSessionsSurviveAddingAndDrainingNodes",
		"TestLLMExampleWithLlamaCpp",
		"TestRollingRestartOfNATSLocksNoClientOut",
		"TestPackageUnderSystemd",
		"TestWebPageTellsTheTruthAboutPools",
		"TestWebPageShowsStateAndMakesChanges",
	}
	slowPackages = []string{"./internal/services/supervisor", "./internal/serve", "./internal/traffic/engine", "./sim", "./sim/scenes"}

	// sequentialPackages share no memory between goroutines, so the race detector can find nothing
	// in their tests, and the race suite leaves them out. Tests of the packages that call them
	// concurrently, such as serve and control, still run their code with it.
	sequentialPackages = []string{"./bench/replay", "./sim", "./sim/rollouts", "./sim/scenes/scene", "./internal/admin/problems",
		"./internal/cluster/certs/renewal", "./internal/cluster/seeds/seedlist", "./internal/config", "./internal/config/changes",
		"./internal/discover/nodelist", "./internal/format/dburl", "./internal/format/human", "./internal/format/proxyproto",
		"./internal/format/textfile", "./internal/plan/health", "./internal/plan/edits/intent", "./internal/plan/loads",
		"./internal/plan/tables/moves", "./internal/plan/tables/place", "./internal/plan/tables/preview", "./internal/render",
		"./internal/services/lifecycle", "./internal/traffic/engine/conncount", "./internal/traffic/protocol/h1", "./internal/traffic/protocol/h2",
		"./internal/traffic/protocol/mqtt", "./internal/traffic/protocol/redirect", "./internal/traffic/route", "./internal/config/unreachable",
		"./internal/config/layout", "./internal/core/groupnames", "./internal/format/dockerrun", "./internal/format/htpasswd",
		"./internal/plan/catchup", "./internal/plan/edits/replica", "./internal/plan/health/outage", "./internal/plan/health/outlier",
		"./internal/plan/membership", "./internal/plan/tables/rollout", "./internal/plan/tenants"}

	// sequentialTests are the same for single tests of other packages: each runs in one goroutine, or
	// plays independent cases side by side.
	sequentialTests = map[string][]string{
		"./guards": {"TestLinksInDocsResolve", "TestPagesNamedOutsideTheManualExist", "TestTheArchitecturePageListsEveryFolder", "TestTidy", "TestArchitecture",
			"TestRootPackageDependsOnlyOnPurePackages"},
		"./sim/scenes": {"TestPromisesHold", "TestShortSilenceOrIsolationLogsNobodyOut"},
		"./sim/scenes/play": {"TestPromisesFindPlantedFaults", "TestRunWithOpenConnectionsRepeatsExactly", "TestRunsRepeatExactly",
			"TestCalmPoolsDoNoHarm", "TestMeasuresShowUnavoidableHarm"},
		"./internal/cli/top": {"FuzzScreen"},
		"./internal/plan/control": {"TestProbesAreNotLeftToPeersThatDoNotReport", "TestPreviewMatchesTheAppliedChange",
			"TestFailureReportsOfFiftyBalancersAreMergedOnce", "TestThousandNodeFailuresAreReportedTogether",
			"TestNodeWithLiveConnectionsIsFullNotDead"},
		"./internal/traffic/pick": {"TestBeginAgreesWithModel"},
		"./internal/traffic/rate": {"TestMillionClientsDoNotGrowAClusterMember", "TestMillionClientsPassWithoutAllocating",
			"TestClientBelowTheLimitIsNeverRefused", "TestOverloadGetsTheLimitOfOneBalancer"},
		"./internal/traffic/engine": {"TestLoopOnRandomizedFakeKernel", "TestSmallResponseDoesNotWaitForLargeOnes",
			"TestStormIsAdmittedAtMoveRate", "TestStormOfThousandsWaitsForTheSuccessor"},
		"./internal/traffic/observe/hitrate": {"TestCameHomeShareIsAccurateAfterNodeFailure"},
	}
)
