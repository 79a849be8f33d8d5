# Run make without arguments to list the targets.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
GO ?= go
FUZZTIME ?= 5m
SEEDS ?= 10000
BIN ?= bin
IMAGE_ARCH ?= amd64,arm64
DOCKER ?= docker
# These names are common in the environment, so do not inherit their values from it.
OUT = $(BIN)/release
IMAGE = roost
VERSION =
NUMBER = $(shell sed -n 's/^const Number = "\(.*\)"/\1/p' internal/cli/buildversion/buildversion.go)
ONLY =
TRIAL =
NAME =
TRACES =
ARGS =
SEED = $$((RANDOM + 1))
STORES = gossip,etcd,postgres
ROUNDS = 0
FAULTS =
BASE = release
SCENES = 0:360
# make mutate tries a sample of the mutants of these packages.
SAMPLED = $(addprefix internal/,plan/tables/moves plan/tables/place plan/edits/intent plan/edits/replica plan/control+sim traffic/pick/admit services/lifecycle)

# Use the release flags, so that builds, linters and tests share one set of compiled packages. Binaries are linked without debug
# information, so the compiler need not write it. "go tool" ignores these flags and would compile everything again, so tools are
# built with "go build".
export CGO_ENABLED = 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 12

.PHONY: build
build: ## build bin/roost, static
	$(GO) build -ldflags '-s -w' -o bin/roost ./cmd/roost

.PHONY: demo
demo: build ## compare Roost with round robin for 20 s
	bin/roost demo --for 20s

.PHONY: image
image: ## build bin/roost-image.tar, an OCI image of static binaries for IMAGE_ARCH, without a daemon
	@for a in $$(tr , ' ' <<<'$(IMAGE_ARCH)'); do set -x; \
	  GOOS=linux GOARCH=$$a $(GO) build -ldflags '-s -w' -o $(BIN)/roost-linux-$$a ./cmd/roost; done
	$(GO) run -C packaging/release ./image -version $(or $(VERSION),v$(NUMBER)) -arch $(IMAGE_ARCH) -binary $(abspath $(BIN))/roost-linux-ARCH -o $(abspath $(BIN))/roost-image.tar

.PHONY: release
release: ## archives, deb, rpm, image, manifests, SBOM and checksums of this commit, in OUT, and its fixture; see docs/dev/contributing.md
	$(GO) run -C packaging/release . -source ../.. -o '$(OUT)' -version '$(VERSION)' -image '$(IMAGE)' -only '$(ONLY)' $(if $(TRIAL),-trial)
	$(if $(TRIAL)$(ONLY)$(filter-out v$(NUMBER),$(VERSION)),,$(MAKE) --no-print-directory fixture)

.PHONY: fixture
fixture: ## write the fixture of this version's stored data to e2e/testdata/stored; skipped without PostgreSQL, MariaDB, etcd and node
	$(GO) test ./e2e -count=1 -parallel 8 -v -run '^TestStoredDataOfThisVersionOpens$$' -stored.release $(NUMBER) | grep -vE '^ *(=== |--- PASS)'

.PHONY: module
module: ## rename the Go module, once: make module NAME=host/owner/roost
	$(GO) run ./packaging/module '$(NAME)'

.PHONY: docker-build
docker-build: ## build the images roost and fnlb with a Docker daemon; fnlb is also tagged fnproject/lb
	$(DOCKER) build --build-arg HTTPS_PROXY --build-arg HTTP_PROXY -f packaging/Dockerfile -t roost .
	$(DOCKER) build --build-arg HTTPS_PROXY --build-arg HTTP_PROXY -f packaging/Dockerfile --target fnlb -t fnlb -t fnproject/lb:latest .

.PHONY: check
check: lint test ## lint and test, before a commit

.PHONY: lint
lint: ## format, vet, staticcheck, and the build for macOS
	@out=$$(gofmt -l .); test -z "$$out" || { echo "not gofmt-ed: $$out"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags manual ./cmd/roost
	$(GO) vet -C packaging/release ./...
	$(GO) build -modfile=tools/go.mod -o bin/staticcheck honnef.co/go/tools/cmd/staticcheck
	bin/staticcheck ./...
	cd packaging/release; ../../bin/staticcheck ./...
	GOOS=darwin GOARCH=arm64 $(GO) build '-gcflags=all=-N -l -dwarf=false' ./...

.PHONY: vuln
vuln: ## known vulnerabilities that the code can reach, in Go and in dependencies; needs vuln.go.dev, so not part of CI
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

.PHONY: test
test: ## unit and contract tests, and an end-to-end test of each feature; needs only Go
	$(GO) run ./testrun $(ARGS) unit smoke
	@echo "make test-all also runs the long tests, the race detector, the other end-to-end tests and the release qualification."

.PHONY: test-all
test-all: ## every test; lists those skipped for lack of a program or a privilege
	$(GO) run ./testrun $(ARGS) unit smoke long race e2e qualify

.PHONY: long
long: ## the unit tests that make test shortens or skips
	$(GO) run ./testrun $(ARGS) long

.PHONY: race
race: ## unit tests under the race detector
	$(GO) run ./testrun $(ARGS) race

.PHONY: e2e
e2e: ## the end-to-end tests that make test leaves out; ARGS='-run Name' selects tests
	$(GO) run ./testrun $(ARGS) e2e

.PHONY: qualify
qualify: ## trial releases for all platforms, the renamed module, real failovers, a broker's reboot, 2,000 scenes, and the replays of TRACES; not part of CI
	$(if $(TRACES),ROOST_TRACES='$(abspath $(TRACES))' $(GO) test -count=1 -timeout 60m -run '^TestPublished' ./bench/replay,@echo "SKIP: the replays of public traces need TRACES=dir")
	.ci/compile platforms
	$(GO) run ./testrun $(ARGS) qualify
	$(MAKE) scenes BASE=release SCENES=0:2000 ARGS='-most 40'

.PHONY: properties
properties: SEED = $$((RANDOM * 32768 + RANDOM + 1))
properties: ## the property tests with a fresh seed, which the other suites keep fixed; SEED=n repeats a run
	$(GO) run ./testrun -seed $(SEED) $(ARGS) properties

.PHONY: sim
sim: properties ## make properties, and 10,000 simulated histories each of clusters, pairs, replacements, short lives, outages of nodes and stores, stored data, moves of tenants, and devices: over 30 minutes on two cores; SEEDS=n sets the number
	$(GO) test -count=1 -timeout 0 -run '^Test(Seeds|Groups|Replacements|ShortLives|Outages|StoreOutages|Pairs|Data|TenantMoves)$$' ./sim -args -seeds $(SEEDS)
	$(GO) test -count=1 -v -run '^TestDevices$$' ./sim/rollouts -args -groups 500000

.PHONY: scenes
scenes: ## generated scenes in which the tree is worse or better than BASE: release, its number, a commit or haproxy; ARGS=-h lists the flags
	@$(GO) build -buildvcs=false -o bin/scenes ./sim/scenes
	@bin/scenes -base '$(BASE)' -scenes '$(SCENES)' $(ARGS)

.PHONY: promises
promises: BASE = tree
promises: SCENES = 2000000:2000500
promises: ## check recovery, failover, moves and status in scenes with overlapping faults; one scene prints its timeline
	@$(MAKE) --no-print-directory scenes BASE='$(BASE)' SCENES='$(SCENES)' ARGS='-promises $(ARGS)'

.PHONY: mutate
mutate: ## plant faults in the packages that decide, and fail if their tests catch under 90 %; SEED=n repeats the samples
	$(GO) run ./testrun/mutate $(ARGS) internal/traffic/pick internal/traffic/pick/retry internal/plan/health internal/plan/health/outlier internal/plan/health/outage+internal/plan/control internal/plan/tables/rollout internal/core/keyload
	@seed=$(SEED); failed=0; echo "seed $$seed"; for package in $(SAMPLED); do \
	  $(GO) run ./testrun/mutate -sample 100 -seed $$seed $(ARGS) $$package || failed=1; done; exit $$failed

.PHONY: faults
faults: ## three real balancers under random faults, with each store: over 5 minutes; needs root; SEED=n repeats a run
	@mkdir -p $(BIN)/faults
	$(GO) test ./e2e -v -count=1 -timeout 0 -parallel 3 -artifacts -outputdir '$(abspath $(BIN))/faults' -run '^TestClusterKeepsItsPromisesUnderFaults$$' \
	  -faults.seed $(SEED) -faults.stores '$(STORES)' -faults.rounds $(ROUNDS) -faults.only '$(FAULTS)'

.PHONY: tenant-moves
tenant-moves: ## empty a PostgreSQL server of 50 writing tenants, then kill the command, its script and a balancer in 20 runs of 5 tenants; SEED=n repeats the kills
	RAPID_SEED=$(SEED) $(GO) test ./e2e -v -count=1 -timeout 0 -run '^TestOneCommandEmptiesAPostgresServerAndOutlastsKills$$' \
	  -moves.tenants 50 -moves.runs 20 -moves.batch 5 $(ARGS)

.PHONY: soak
soak: ## months of reloads, deployments, upgrades, and fresh nodes and keys; fails if anything keeps growing: about 10 minutes; needs root and node
	$(GO) test ./e2e -v -count=1 -timeout 15m -run '^TestSoak$$' -soak.rounds 240

.PHONY: hosts
hosts: ## boot Debian's amd64 and arm64 kernels under emulation, and test the engine and services there; needs Debian and QEMU
	packaging/hosts/run '$(BIN)/hosts'

.PHONY: fault-times
fault-times: ## check the times in the failure table of docs/reference/clusters.md; needs root and an idle machine
	$(GO) test ./e2e -timeout 30m -run '^$$' -benchtime 1x \
	  -bench '^Benchmark(LeaderFailure|SingleFaults|PrimaryFailover|RestoredBackup|AgreementOnDeadNode|RetryAfterSilentCut|HealedSplit)$$'

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME, one after the other
	@for f in $$(grep -rlE '^func Fuzz' --include='*_test.go' . | xargs -n1 dirname | sort -u); do \
	  for t in $$(grep -hoE '^func Fuzz[A-Za-z0-9]+' $$f/*_test.go | sed 's/func //'); do \
	    echo "== $$f $$t"; $(GO) test -run '^$$' -fuzz "^$$t\$$" -fuzztime $(FUZZTIME) $$f; done; done

.PHONY: bench
bench: ## CPU and memory compared with HAProxy and nginx, in one interleaved run; ARGS=-help lists the flags
	$(GO) run ./bench $(ARGS)

.PHONY: sweep
sweep: build ## time the start, the commands and the API at usual sizes and at ten times those: about 2 minutes; ARGS=-h lists the flags
	$(GO) run ./bench/sweep -roost bin/roost $(ARGS)

.PHONY: replay
replay: ## cold starts, load and delay compared with HAProxy's rule, on the traces in the folder TRACES or on generated ones
	$(GO) run ./bench/replay -traces '$(TRACES)' $(ARGS)

.PHONY: fleet
fleet: build ## memory, recovery time and gossip with 10,000 and 100,000 MQTT devices; needs mosquitto and nft; ARGS=-h lists the flags
	$(GO) run ./bench/fleet -roost bin/roost $(ARGS)

.PHONY: golden
golden: ## rewrite golden files and transcripts; read the diff
	$(GO) test $$(grep -rlE 'flag.Bool\("update"' --include='*_test.go' . | xargs -n1 dirname | sort -u | grep -vx ./e2e) -update
	$(GO) test ./e2e -run '^TestRoostParsesMessagesLikeHAProxyAndNginx$$' -update
