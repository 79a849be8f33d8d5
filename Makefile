# make lists the targets.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
GO ?= go
TOOL := $(GO) tool -modfile=tools/go.mod
FUZZTIME ?= 5m
SEEDS ?= 10000
BIN ?= bin
IMAGE_ARCH ?= amd64,arm64
DOCKER ?= docker
# Not taken from the environment, where these names are common.
OUT = $(BIN)/release
IMAGE = roost
VERSION =
ONLY =
NAME =
TRACES =
ARGS =

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 12

.PHONY: build
build: ## build bin/roost, static
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w' -o bin/roost ./cmd/roost

.PHONY: image
image: ## build bin/roost-image.tar, an OCI image of static binaries for IMAGE_ARCH, without a daemon
	@for a in $$(tr , ' ' <<<'$(IMAGE_ARCH)'); do set -x; \
	  CGO_ENABLED=0 GOOS=linux GOARCH=$$a $(GO) build -trimpath -ldflags '-s -w' -o $(BIN)/roost-linux-$$a ./cmd/roost; done
	$(GO) run ./packaging/image -arch $(IMAGE_ARCH) -binary $(BIN)/roost-linux-ARCH -o $(BIN)/roost-image.tar

.PHONY: release
release: ## archives, deb, rpm, image, manifests, SBOM and checksums of a tagged commit, in OUT; see packaging/README.md
	$(GO) run -C packaging/release . -source ../.. -o '$(OUT)' -version '$(VERSION)' -image '$(IMAGE)' -only '$(ONLY)'

.PHONY: prebuild
prebuild: ## compile what a release needs into Go's cache
	$(GO) build -C packaging/release -o /dev/null .
	$(GO) test -C packaging/release -c -o /dev/null .
	for p in linux/amd64 linux/arm64 darwin/amd64 darwin/arm64; do \
	  CGO_ENABLED=0 GOOS=$${p%/*} GOARCH=$${p#*/} $(GO) build -trimpath -o /dev/null ./cmd/roost; done

.PHONY: module
module: ## rename the Go module, once: make module NAME=host/owner/roost
	$(GO) run ./packaging/module '$(NAME)'

.PHONY: docker-build
docker-build: ## build the images roost and fnlb with a Docker daemon; the latter also under the name of fnlb's own
	$(DOCKER) build --build-arg HTTPS_PROXY --build-arg HTTP_PROXY -f packaging/Dockerfile -t roost .
	$(DOCKER) build --build-arg HTTPS_PROXY --build-arg HTTP_PROXY -f packaging/Dockerfile --target fnlb -t fnlb -t fnproject/lb:latest .

.PHONY: check
check: lint ## what one runs before a commit: lint, unit tests, the house
	$(GO) test -short ./...

.PHONY: lint
lint: ## format, vet, staticcheck, and the build for macOS
	@out=$$(gofmt -l .); test -z "$$out" || { echo "not gofmt-ed: $$out"; exit 1; }
	$(GO) vet ./...
	$(GO) vet -tags manual ./cmd/roost
	$(GO) vet -C packaging/release .
	$(TOOL) staticcheck ./...
	staticcheck=$$($(TOOL) -n staticcheck); cd packaging/release; "$$staticcheck" .
	CGO_ENABLED=0 GOOS=darwin GOARCH=arm64 $(GO) build -trimpath ./... # as a release does, which then finds it in the cache

.PHONY: test
test: ## every test; what needs a missing program or right is skipped by name
	$(GO) test $$($(GO) list ./... | grep -v '/e2e$$')
	$(GO) test -C packaging/release .
	$(GO) test -count=1 -timeout 30m -v ./e2e

.PHONY: race
race: ## unit tests under the race detector
	$(GO) build -race ./... # on all cores
	GORACE=atexit_sleep_ms=0 $(GO) test -race -short -p 1 ./...

.PHONY: e2e
e2e: ## end-to-end tests alone, in full
	$(GO) test -count=1 -timeout 30m -v ./e2e

.PHONY: sim
sim: ## 10,000 simulated histories of whole clusters, and as many with devices: some 8 minutes on two cores; SEEDS=n for others
	$(GO) test -count=1 -timeout 60m -run '^Test(Seeds|Groups)$$' ./sim -args -seeds $(SEEDS)

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME, one after the other
	@for f in $$(grep -rlE '^func Fuzz' --include='*_test.go' . | xargs -n1 dirname | sort -u); do \
	  for t in $$(grep -hoE '^func Fuzz[A-Za-z0-9]+' $$f/*_test.go | sed 's/func //'); do \
	    echo "== $$f $$t"; $(GO) test -run '^$$' -fuzz "^$$t\$$" -fuzztime $(FUZZTIME) $$f; done; done

.PHONY: bench
bench: ## CPU per request beside HAProxy and nginx, in one interleaved run
	$(GO) run ./bench

.PHONY: replay
replay: ## cold starts, load and delay beside HAProxy's rule, on the traces in the folder TRACES or on generated ones
	$(GO) run ./bench/replay -traces '$(TRACES)' $(ARGS)

.PHONY: golden
golden: ## rewrite golden files and transcripts; read the diff
	$(GO) test $$(grep -rlE 'flag.Bool\("update"' --include='*_test.go' . | xargs -n1 dirname | sort -u) -update
