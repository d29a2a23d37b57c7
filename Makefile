# Everything is built and tested from here. `make` alone lists the targets.
SHELL := /bin/bash
.SHELLFLAGS := -o pipefail -c
# Prerequisites are made in the order in which they are listed.
.NOTPARALLEL:
GO ?= go
BIN := bin
COMMIT := $(shell git describe --always --dirty --abbrev=7 --exclude '*' 2>/dev/null)
RUN ?= .
# The packages below e2e that `make e2e` runs, longest first.
E2E ?= install storage machines faults git network services https workloads cluster security runtime cli images hosts compat upgrade failover standby growth ui
export PATH := $(PATH):/usr/local/go/bin:/usr/sbin:/sbin:$(abspath $(BIN))/docker-engine/usr/bin
export CGO_ENABLED ?= 0
# Builds, tests and linters use the same flags, so that they share the build cache. Nothing here needs debug information.
export GOFLAGS ?= -trimpath -gcflags=all=-dwarf=false
# The compiler and the linker are a fifth faster without garbage collection. go vet runs in `make lint`.
TOOLEXEC := -toolexec "env GOGC=off GOMEMLIMIT=1GiB"
TESTFLAGS := $(TOOLEXEC) -vet=off
# The build date is that of the commit, so that builds are reproducible.
export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || stat -c %Y cmd/skep/version.go)
# Randomized tests use a fixed seed, so that failures are caused by the change under test. `make full` uses a new seed.
export SKEP_SEED ?= 1
export RAPID_SEED ?= $(SKEP_SEED)
GOBUILD := $(GO) build $(TOOLEXEC) -trimpath -buildvcs=false
LDFLAGS = -X main.linkedCommit=$(COMMIT) -X main.linkedTime=$(shell date -u -d @$(SOURCE_DATE_EPOCH) +%FT%TZ)

# The linter and the unit tests spend less time on garbage collection with a larger heap.
lint-go lint-changed unit unit-short unit-slow race-control: export GOGC ?= 400
lint-go lint-changed: export GOMEMLIMIT ?= 8GiB

.PHONY: help
help: ## list the targets
	@awk -F':.*## ' '/^[a-z0-9-]+:.*## /{printf "  make %-15s %s\n", $$1, $$2}' Makefile

.PHONY: deps
deps: deps-run ## install the Debian packages that a node needs; deps-TARGET installs those of a target in tools/prerequisites.txt

# tools/prerequisites.txt lists what each target needs. This rule is the first prerequisite of those targets.
deps-%: $(if $(filter-out deps%,$(MAKECMDGOALS)),go-version)
	@BIN="$(abspath $(BIN))" ./tools/deps.sh $*

.PHONY: go-version
go-version:
	@$(GO) list -m >/dev/null || { echo "Skep needs Go $$(sed -n 's/^go //p' go.mod) or later: see https://go.dev/doc/install" >&2; exit 1; }

.PHONY: build
build: programs ## build skep, the programs that it needs and the example image, in bin/
	@./examples/hello/build.sh $(BIN)

.PHONY: programs
programs: go-version # the programs that packages contain, for GOARCH
	@mkdir -p $(BIN)
	$(GOBUILD) -ldflags "-s -w $(LDFLAGS)" -o $(BIN)/skep ./cmd/skep
	$(GOBUILD) -ldflags "-s -w" -o $(BIN)/ ./cmd/containerd-shim-skep-v1 ./cmd/skep-*

.PHONY: buildkit
buildkit: ## build the image builder in bin/; only image builds need it, and it takes minutes the first time
	@mkdir -p $(BIN)
	cd buildkit && $(GOBUILD) -ldflags "-s -w" -o "$(abspath $(BIN))/" ./skep-buildkit

.PHONY: up
up: deps-up build ## start a node on this machine, deploy examples/hello and show it working (root)
	@./examples/hello/up.sh $(BIN)

.PHONY: down
down: ## stop the node and everything it runs
	@[ -x $(BIN)/skep ] || { echo "$(BIN)/skep is not built: run make build" >&2; exit 1; }
	$(BIN)/skep down

# Test targets write the events of `go test -json` to $(RESULTS)/TARGET.json, which includes the output of every test.
RESULTS := $(BIN)/results
GOTESTSUM = "$(abspath $(BIN))/gotestsum" --jsonfile "$(abspath $(RESULTS))/$@.json"
GOTEST = $(GOTESTSUM) --format pkgname-and-test-fails --format-hide-empty-pkg --hide-summary skipped -- $(TESTFLAGS)
E2ETEST = PATH="$$PATH:$(abspath $(BIN))/clients/bin:$(abspath $(BIN))/seaweedfs/bin" \
	$(GOTESTSUM) --format testname -- $(TESTFLAGS) -count=1 -timeout 45m -parallel 1
# SKIPCHECK fails if the target ran no test, or skipped one that .ci/skips.txt does not list.
SKIPCHECK = $(GO) run ./tools/skipcheck $(if $(filter unit-short,$@),-short) .ci/skips.txt $(RESULTS)/$@.json
# The conformance suite that tests loopcsi refuses the flag -parallel of E2ETEST.
UNIT = $(LONGEST) $$($(GO) list ./... | grep -v /e2e) ./e2e/storage/loopcsi
# The packages whose tests take longest are started first.
LONGEST := $(addprefix ./internal/,worker/dataplane worker/runtime/containerd sim control/replica)

.PHONY: check
check: lint-changed unit-short ## lint what has changed and run the short tier of the unit tests (root)
	$(GO) list $(TOOLEXEC) -test -export ./e2e/... >/dev/null # which compiles the end-to-end tests

.PHONY: test
test: deps-test unit-short smoke ## the short tier of the unit tests, and the smoke test (root)

.PHONY: fresh
fresh: deps-fresh ## run make up and make test on a minimal Debian system, with a clone of the commit and empty caches (root)
	@./tools/fresh-machine.sh

.PHONY: fmt
fmt: $(BIN)/golangci-lint ## format the source
	$(BIN)/golangci-lint fmt

.PHONY: fmt-check
fmt-check: $(BIN)/golangci-lint
	@$(BIN)/golangci-lint fmt --diff || { echo "run make fmt"; exit 1; }

.PHONY: lint lint-changed lint-go lint-shell lint-js lint-workflows
lint: deps-lint fmt-check tidy lint-go lint-shell lint-js lint-workflows ## check formatting and go.mod, and lint Go, shell, JavaScript and workflows

lint-changed: $(BIN)/golangci-lint ## lint only what differs from the commit BASE (default: the branch's upstream, or main)
	./tools/lint-changed.sh $(BIN) $(BASE)

lint-go: $(BIN)/golangci-lint
	$(BIN)/golangci-lint run ./...
	cd buildkit && "$(abspath $(BIN))/golangci-lint" run ./...
	cd examples/dns-job && "$(abspath $(BIN))/golangci-lint" run ./...

lint-shell: deps-lint
	git grep --untracked -InE '^#!.*sh$$' | sed -n 's/:1:#!.*//p' | xargs shellcheck

lint-workflows: $(BIN)/actionlint
	$(BIN)/actionlint .github/workflows/*.yaml

# The leading dot hides node_modules from the go command.
lint-js: deps-eslint
	$(BIN)/.eslint/node_modules/.bin/eslint --config $(BIN)/.eslint/eslint.config.mjs $$(git ls-files '*.js')

.PHONY: tidy
tidy: ## check that go.mod is tidy
	@for dir in . buildkit examples/dns-job; do $(GO) -C $$dir mod tidy -diff >/dev/null || { echo "$$dir/go.mod is not tidy: run go mod tidy there"; exit 1; }; done

vuln: $(BIN)/govulncheck ## look for known vulnerabilities; needs the Go vulnerability database, or a mirror in GOVULNDB
	@./tools/vulncheck.sh $(BIN)/govulncheck

# Many tests mostly wait, so more packages run at once than there are CPUs.
UNITTEST = $(GOTEST) -p $$(($$(nproc) + 2)) -timeout 45m

.PHONY: unit unit-short unit-slow unit-buildkit unit-examples
unit: deps-unit build $(BIN)/gotestsum ## both tiers of the unit, property and golden tests and the simulation (root); RUN selects tests
	$(UNITTEST) -run '$(RUN)' $(UNIT)
	$(SKIPCHECK)

# With -short, rapid divides its checks by five and its steps by two. The slow tier does not repeat its tests.
unit-short: export RAPID_CHECKS := 500
unit-short: export RAPID_STEPS := 60
unit-short: deps-unit build $(BIN)/gotestsum ## the short tier: without the slow tests, and with short simulations (root)
	$(UNITTEST) -short $(UNIT)
	$(SKIPCHECK)

unit-slow: deps-unit build $(BIN)/gotestsum ## the slow tier: the tests that unit-short skips or shortens, at their full length (root)
	tests=$$($(GO) run ./tools/slowtests $(LONGEST)) && $(UNITTEST) $$tests
	$(SKIPCHECK)

unit-buildkit: deps-up $(BIN)/gotestsum ## the unit tests of the image builder (root)
	cd buildkit && $(GOTEST) ./...
	$(SKIPCHECK)

unit-examples: $(BIN)/gotestsum ## the tests of examples/dns-job, against mocks of the DNS providers
	cd examples/dns-job && $(GOTEST) ./...
	$(SKIPCHECK)

.PHONY: smoke
smoke: deps-smoke build $(BIN)/gotestsum ## examples/shop on four nodes: deploy, HTTPS, release, rollback, backup, a lost node, restore (root)
	$(E2ETEST) -run '^TestSmoke$$' ./e2e/faults
	$(SKIPCHECK)

.PHONY: e2e e2e-programs
e2e: deps-e2e e2e-programs ## the other end-to-end tests, with real daemons and containers (root); E2E selects packages, RUN tests
	$(E2ETEST) -p 3 -run '$(RUN)' -skip '^TestSmoke$$' $(addprefix ./e2e/,$(E2E))
	$(SKIPCHECK)

e2e-programs: build buildkit client-linux-$(shell $(GO) env GOHOSTARCH) $(BIN)/nfpm $(BIN)/pebble $(BIN)/gotestsum
	cd buildkit && $(GOBUILD) -o "$(abspath $(BIN))/" ./buildkit-testclient

.PHONY: interop interop-29
interop: deps-interop build $(BIN)/gotestsum ## mixed swarms with Debian's Docker Engine, and migrations from it (root)
	$(E2ETEST) -run '$(RUN)' ./e2e/interop
	$(SKIPCHECK)

interop-29: deps-interop deps-engine-29 build $(BIN)/gotestsum ## the same with Docker Engine 29, which it builds once (root)
	@./tools/docker-engine-29.sh $(BIN)/docker-engine-29
	SKEP_ENGINE=29 $(E2ETEST) -run '$(RUN)' ./e2e/interop
	$(SKIPCHECK)

# The targets of `make full`, each under 45 minutes. TestFullTargets checks that exactly one runs each test that needs SKEP_FULL.
FULL := test unit-slow unit-buildkit unit-examples lint check-clients site e2e vuln interop interop-29 full-rolling full-compat full-https full-workloads full-storage full-recovery full-ageing full-examples full-install full-guide full-ui full-faults full-internet full-network full-kernel \
	full-git full-sso full-theft full-failover full-standby full-hosts full-platforms full-systemd full-apparmor first-day full-selinux race race-swarm sim sim-releases sim-volumes sim-teams soak

.PHONY: full $(FULL)
full: export SKEP_SEED := $(shell date +%s)
full: deps-full ## run test, unit-slow, lint, e2e, vuln, interop, interop-29, the full-* targets, first-day, race, race-swarm, sim, sim-releases, sim-volumes, sim-teams and soak, with a new seed; takes hours (root)
	$(MAKE) --keep-going $(FULL)

.PHONY: list-full
list-full: # prints fresh and the targets of full as JSON, for the workflow
	@printf '["fresh"'; printf ',"%s"' $(FULL); echo ']'

full-rolling: deps-full-rolling e2e-programs ## upgrades of real swarms from earlier releases, built from the git history (root)
	SKEP_FULL=1 $(E2ETEST) -run '$(RUN)' ./e2e/upgrade

.PHONY: fixture
fixture: deps-fixture build ## let the program of a release write its fixture in internal/sim/upgrades; RELEASE=VERSION@COMMIT (root)
	@[[ "$(RELEASE)" == ?*@?* ]] || { echo "name the release, as in: make fixture RELEASE=1.2.0@31f97def" >&2; exit 1; }
	SKEP_FIXTURE=$(RELEASE) $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -run '^TestWriteFixture$$' ./e2e/upgrade
	$(GO) test $(TESTFLAGS) ./internal/sim/upgrades -run '/^$(firstword $(subst @, ,$(RELEASE)))$$' -update

full-compat: deps-full-compat e2e-programs $(BIN)/dockerfile-frontend ## third-party clients, compose keys, Dockerfile frontends, and the test suites of Docker Engine and docker-py (root)
	SKEP_FULL=1 $(GO) test -count=1 -run '^TestKeys$$' ./internal/edge/compose
	SKEP_FULL=1 $(E2ETEST) -run '^TestExternalFrontend$$' ./e2e/images
	SKEP_FULL=1 $(E2ETEST) ./e2e/compat

full-https: deps-full-https e2e-programs $(BIN)/oauth2proxy ## the HTTPS router under load and failures, and each method of obtaining a certificate (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/https

full-workloads: deps-e2e e2e-programs ## the tests of the workload labels that wait for minutes (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/workloads

EXAMPLE_TESTS := WebApp|WordPress|PointInTime|Uploads
RECOVERY_TESTS := LostServer.*|LifeAfterRecovery|OldServerReturns|RecoveryWith.*|BusyDatabaseOnSlowLink|CostOfSmallBackups

full-storage: deps-full-storage e2e-programs ## the slow tests of volumes, backups, plugins and CSI (root)
	SKEP_FULL=1 $(E2ETEST) -skip '^Test($(EXAMPLE_TESTS)|$(RECOVERY_TESTS))$$' ./e2e/storage

full-recovery: deps-full-recovery e2e-programs ## lost servers that one command brings back, and the benchmarks of backups (root)
	SKEP_FULL=1 $(E2ETEST) -run '$(or $(filter-out .,$(RUN)),^Test($(RECOVERY_TESTS))$$)' ./e2e/storage

full-ageing: deps-full-ageing e2e-programs ## 300 releases with built, loaded and pulled images on a disk of 2 GB (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestAgeing$$' ./e2e/images

full-examples: deps-full-storage e2e-programs ## the examples webapp, wordpress, postgres-pitr and uploads, as their READMEs describe them (root)
	SKEP_FULL=1 $(E2ETEST) -run '$(or $(filter-out .,$(RUN)),^Test($(EXAMPLE_TESTS))$$)' ./e2e/storage

full-install: deps-full-install e2e-programs $(BIN)/cyclonedx-gomod ## the .rpm, reproducible packages, go install, and the README of examples/shop (root)
	SKEP_FULL=1 $(E2ETEST) -skip '^TestGuide$$' ./e2e/install

full-guide: deps-e2e e2e-programs ## every command of the guide and the README, on a laptop and three servers (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestGuide$$' ./e2e/install

full-hosts: deps-full-hosts e2e-programs ## installation, an interrupted upgrade and failover on imitations of rented and home servers (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/hosts

full-git: deps-full-git e2e-programs ## examples/webapp from git, a hook, SOPS, commits at the size limit, and the cost of idle repositories (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/git

full-sso: deps-full-sso build $(BIN)/gotestsum $(BIN)/dex ## single sign-on and the web UI's name, with real providers and Chromium, through failures (root)
	SKEP_FULL=1 $(E2ETEST) -run 'TestSignIn' ./e2e/security
	SKEP_FULL=1 $(E2ETEST) -run 'TestSignIn' ./e2e/ui

full-theft: deps-full-theft build $(BIN)/gotestsum ## the manual's steps after a theft or a departure, against a copy of a manager's disk (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestStolenManager$$' ./e2e/security

full-failover: deps-full-failover e2e-programs ## examples/postgres-ha and examples/keepalived while nodes fail (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/failover

full-standby: deps-full-standby build $(BIN)/gotestsum ## standby copies of real databases under kills and power loss, and their figures (root)
	SKEP_FULL=1 $(E2ETEST) ./e2e/standby
	SKEP_FULL=1 $(E2ETEST) -run '^TestStandbyPowerLoss$$' ./e2e/machines

full-ui: deps-full-ui e2e-programs ## every view of the web UI on examples/shop; deployments from Gitea; long logs and many tabs (root)
	SKEP_FULL=1 $(E2ETEST) -skip 'TestSignIn' ./e2e/ui

full-faults: deps-swarm build $(BIN)/gotestsum ## five minutes each of manager crashes and network chaos; a node with a full, stalled or failed disk (root)
	SKEP_FULL=1 SKEP_CRASH_TIME=5m SKEP_CHAOS_TIME=5m $(E2ETEST) -run '^Test(Crash|NetworkChaos|SickNode)$$' ./e2e/faults

full-internet: deps-full-internet build $(BIN)/gotestsum ## nodes behind NAT through failures and idle minutes, and a swarm over a VPN (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestSites' ./e2e/network

full-network: deps-full-network build $(BIN)/gotestsum ## large releases and port ranges with their CPU time, and the lock of a task on a lost node (root)
	SKEP_FULL=1 $(E2ETEST) -run '^Test(Growth.*|LockOfALostNode)$$' ./e2e/network

full-kernel: deps-machines build $(BIN)/gotestsum ## all data plane tests that need ESP, WireGuard, SCTP or ipvlan, and a swarm with ESP, in a virtual machine (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestGuestKernel$$' ./e2e/machines

full-platforms: deps-full-platforms build $(BIN)/gotestsum ## a swarm on emulated arm64 machines and on the oldest supported kernel (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestMachines$$' ./e2e/machines

full-systemd: deps-machines build $(BIN)/gotestsum ## the .deb on an emulated server with systemd and cgroup v2, through reboots and power loss (root)
	$(MAKE) packages ARCH=amd64 FORMATS=deb
	SKEP_FULL=1 $(E2ETEST) -run '^TestMachine$$' ./e2e/machines

full-apparmor: deps-machines build $(BIN)/gotestsum ## the .deb on an emulated Debian 13 with systemd and AppArmor 4 (root)
	$(MAKE) packages ARCH=amd64 FORMATS=deb
	SKEP_FULL=1 $(E2ETEST) -run '^TestDebian13$$' ./e2e/machines

full-selinux: deps-machines build $(BIN)/gotestsum ## SELinux labels, alone and with user namespaces, on an emulated server with an enforcing policy (root)
	SKEP_FULL=1 $(E2ETEST) -run '^TestSELinux$$' ./e2e/machines

first-day: deps-machines build $(BIN)/gotestsum ## the .deb and examples/shop on an emulated server with firewalld, MTU 1400 and needrestart (root)
	$(MAKE) packages ARCH=amd64 FORMATS=deb
	SKEP_FULL=1 $(E2ETEST) -run '^TestFirstDay$$' ./e2e/machines

# Timers that fire on two CPUs in one synctest bubble have crashed the race detector (golang.org/issue/76691).
RACE := -race -cpu 1 -parallel 2

race: deps-race build $(BIN)/gotestsum ## unit tests under the race detector (root); RUN selects tests
	CGO_ENABLED=1 $(GOTEST) $(RACE) -timeout 45m -run '$(RUN)' $$($(GO) list ./... | grep -Ev '/e2e|/bench|/internal/sim$$')

# The slowest package comes first.
RACE_CONTROL := ./internal/control/replica ./internal/core/... ./internal/control/...
# Long repetitions of what other tests run once. `make race` includes them.
RACE_SKIP := ^Test(TwoYears|LeaderIsGone|NothingIsAllowedInSteps)$$

.PHONY: race-control race-control-build
race-control: deps-cgo $(BIN)/gotestsum ## the tests of internal/core and internal/control under the race detector
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GOTEST) $(RACE) -timeout 45m -skip '$(RACE_SKIP)' $(RACE_CONTROL)
	$(SKIPCHECK)

race-control-build: deps-cgo # compiles those tests and their dependencies, and runs nothing
	CGO_ENABLED=1 $(GO) list $(TOOLEXEC) -race -test -export -deps $(RACE_CONTROL) >/dev/null

# instrument builds skep with the flags $(2) and the environment $(3) into the directory $(1), next to links to the other programs.
define instrument
	rm -rf $(1) && mkdir -p $(1)/data && ln $(BIN)/skep-* $(BIN)/containerd-shim-skep-v1 $(1)/
	$(3) $(GOBUILD) $(2) -ldflags "$(LDFLAGS)" -o $(1)/skep ./cmd/skep
endef

race-swarm: RUN = ^Test(Random|RandomSafety|Swarm|Managers|Lock|Network|CA|Logs)$$
race-swarm: deps-race-swarm build $(BIN)/gotestsum ## simulated and real swarms under the race detector (root); RUN selects tests
	$(call instrument,$(BIN)/race,-race,CGO_ENABLED=1)
	CGO_ENABLED=1 $(GO) test -race -cpu 1 -count=1 -timeout 25m -run '$(RUN)' ./internal/sim
	SKEP_BIN="$(abspath $(BIN))/race" GORACE="log_path=$(abspath $(BIN))/race/data/report atexit_sleep_ms=0" \
		$(E2ETEST) -p 1 -run '$(RUN)' ./e2e/{services,cluster,network,security,cli}; \
		status=$$?; ! grep -rh '' $(BIN)/race/data && exit $$status

COVER := -cover -coverpkg=./client/...,./cmd/...,./internal/...

.PHONY: cover
cover: deps-cover e2e-programs ## coverage of the unit and end-to-end tests, in bin/cover (root); E2E and RUN select tests
	$(call instrument,$(BIN)/cover,$(COVER))
	$(GOTEST) $(COVER) -count=1 -timeout 45m -run '$(RUN)' $(UNIT) -args -test.gocoverdir="$(abspath $(BIN))/cover/data"
	SKEP_BIN="$(abspath $(BIN))/cover" GOCOVERDIR="$(abspath $(BIN))/cover/data" $(E2ETEST) -p 3 -run '$(RUN)' $(addprefix ./e2e/,$(E2E))
	$(GO) tool covdata percent -i $(BIN)/cover/data
	$(GO) tool covdata textfmt -i $(BIN)/cover/data -o $(BIN)/cover/profile.txt
	$(GO) tool cover -html $(BIN)/cover/profile.txt -o $(BIN)/cover/index.html
	@$(GO) tool cover -func $(BIN)/cover/profile.txt | awk 'END {print "total: " $$3 " of statements; see $(BIN)/cover/index.html"}'

soak: deps-shop build ## examples/shop on five nodes, under requests, releases and overlapping faults for SKEP_SOAK_TIME (default 35m; root)
	SKEP_SOAK_TIME=$${SKEP_SOAK_TIME:-35m} $(GO) test -count=1 -timeout 0 -v -run '^TestSoak$$' ./e2e/faults

.PHONY: screenshots
screenshots: deps-e2e e2e-programs ## write pictures of all views of the web UI to bin/screenshots, and update the manual's (root)
	@mkdir -p $(BIN)/screenshots
	SKEP_FULL=1 SKEP_SCREENSHOTS="$(abspath $(BIN))/screenshots" $(GO) test -count=1 -timeout 30m -run '^TestShopViews$$' ./e2e/ui
	cd $(BIN)/screenshots && for pair in broken-overview-desktop-light:overview updating-service-desktop-light:service \
		healthy-logs-desktop-dark:logs healthy-drain-desktop-light:plan broken-nodes-phone-dark:phone; do \
		cp $${pair%:*}.png "$(CURDIR)/docs/use/browser/$${pair#*:}.png"; done

.PHONY: bench
bench: deps-bench build buildkit ## print the benchmark table and write bench/results, in 20 to 35 minutes (root)
	@./tools/docker-engine-29.sh $(BIN)/docker-engine-29 # takes minutes the first time
	$(GO) run ./bench -bin $(BIN)
	-SKEP_BENCH=1 $(GO) test -count=1 -v -run '^TestBrowser(Budget|Lines)$$' ./e2e/ui # the web UI's CPU time and memory

.PHONY: bench-router
bench-router: deps-up build ## compare the HTTPS router with the traefik, caddy and nginx that are in PATH, in seven minutes (root)
	$(GO) run ./bench/router -bin $(BIN)

.PHONY: bench-workloads
bench-workloads: deps-shop build ## measure the reaction times of autoscaling and the leader's CPU use, in ten minutes (root)
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 30m -v -run '^TestBench(LoadStep|Wake|Leader)$$' ./e2e/workloads

.PHONY: bench-growth
bench-growth: deps-swarm build ## measure releases and lists among 100, 1,000 and 10,000 services, in 15 minutes (root)
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 45m -v -run '^TestBench(Growth|ManyReleases|Verdict)$$' ./e2e/workloads

.PHONY: bench-features
bench-features: deps-bench-features build buildkit ## measure each feature at a usual size and at ten times that, in 15 minutes (root); RUN selects cases
	SKEP_BENCH=1 $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -v -run '^TestBenchFeatures$$/($(RUN))' ./e2e/growth

.PHONY: bench-storage
bench-storage: deps-bench-storage build ## measure moves of volumes beside rsync, and their downtime, in ten minutes (root)
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 30m -v -run '^TestBench' ./e2e/storage

.PHONY: bench-push
bench-push: deps-full-git e2e-programs ## measure the time from a git push until examples/webapp serves it, in five minutes (root)
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 30m -v -run '^TestBenchPush$$' ./e2e/git

.PHONY: bench-history
bench-history: deps-swarm build ## measure the size of the usage history, and the time to write and read it (root)
	$(GO) test $(TESTFLAGS) -run '^$$' -bench . ./internal/worker/usagelog
	SKEP_BENCH=1 $(GO) test $(TESTFLAGS) -count=1 -v -run '^TestBenchHistory$$' ./e2e/https

.PHONY: bench-quick
bench-quick: deps-swarm build ## print the figures that regress most easily, in three minutes (root)
	$(GO) run ./bench -bin $(BIN) -out $(BIN)/bench -only idle,start,leader,scale,connections -engines skep,runtime -pairs 3 -rounds 5 -nodes 1000

sim: ## simulate whole swarms with faults for FOR (default 30m of simulated time) from SEED (default: the clock)
	@seed=$(or $(SEED),$$(date +%s)); echo "seed $$seed"; \
	$(GO) test -count=1 -timeout 45m ./internal/sim -run '^Test(Random(Safety|Automation|Moves)?|OutageDuringMonitorPeriod)$$' -seed $$seed -for $(or $(FOR),30m)

sim-releases: ## check the rules of rollouts on SEQUENCES (default 50000) random sequences of commands, and those of rollbacks on STACKS (default 600) stacks, from SEED (default: the clock)
	SKEP_SEED=$(or $(SEED),$$(date +%s)) $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -v ./internal/sim/releases -skip TestRandomStacks -sequences $(or $(SEQUENCES),50000)
	SKEP_SEED=$(or $(SEED),$$(date +%s)) $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -v ./internal/sim/releases -run TestRandomStacks -sequences $$((4 * $(or $(STACKS),600)))

sim-volumes: ## check the rules of volumes on SEQUENCES (default 50000) random sequences of commands, from SEED (default: the clock)
	SKEP_SEED=$(or $(SEED),$$(date +%s)) $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -v ./internal/sim/storage -sequences $(or $(SEQUENCES),50000)

sim-teams: ## check that one team cannot affect another, on SEQUENCES (default 5000) random sequences of commands, from SEED (default: the clock)
	SKEP_SEED=$(or $(SEED),$$(date +%s)) $(GO) test $(TESTFLAGS) -count=1 -timeout 45m -v ./internal/sim/teams -sequences $(or $(SEQUENCES),5000)

.PHONY: mutants
mutants: ## revert each safety fix in turn, and check that the simulation detects it; 20 minutes
	$(GO) test -count=1 -timeout 45m -v ./internal/sim -run 'Mutants$$' -mutants

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 20s)
	@./tools/fuzz.sh $(or $(FUZZTIME),20s)

.PHONY: generate
generate: ## regenerate api from its .proto files, and the reference pages from the code
	./api/generate.sh
	$(GO) test -count=1 ./api ./internal/edge/skepapi ./internal/platform/policyfile ./internal/core/problemcode -update
	$(GO) test -count=1 ./internal/edge/cli $(addprefix ./internal/edge/cli/,daemonconfig policycmd) \
		-run '^Test(Reference|RuleTable|ConfigurationPage|SampleFile)$$' -update

# Unit tests compare the generated reference pages.
.PHONY: generate-check
generate-check: ## check that the generated code in api is current
	./api/generate.sh --check

$(BIN)/golangci-lint: tools/golangci-lint/go.mod
	@mkdir -p $(BIN)
	cd tools/golangci-lint && $(GOBUILD) -ldflags "-s -w" -o ../../$(BIN)/golangci-lint github.com/golangci/golangci-lint/v2/cmd/golangci-lint

$(BIN)/govulncheck: tools/govulncheck/go.mod
	@mkdir -p $(BIN)
	cd tools/govulncheck && $(GOBUILD) -o ../../$(BIN)/govulncheck golang.org/x/vuln/cmd/govulncheck

$(BIN)/actionlint: tools/actionlint/go.mod
	@mkdir -p $(BIN)
	cd tools/actionlint && $(GOBUILD) -o ../../$(BIN)/actionlint github.com/rhysd/actionlint/cmd/actionlint

$(BIN)/pebble: tools/pebble/go.mod
	@mkdir -p $(BIN)
	cd tools/pebble && $(GOBUILD) -o ../../$(BIN)/pebble github.com/letsencrypt/pebble/v2/cmd/pebble

$(BIN)/dex: tools/dex/go.mod
	@mkdir -p $(BIN)
	cd tools/dex && $(GOBUILD) -o ../../$(BIN)/dex github.com/dexidp/dex/cmd/dex

$(BIN)/oauth2proxy: tools/oauth2-proxy/go.mod
	@mkdir -p $(BIN)
	cd tools/oauth2-proxy && $(GOBUILD) -o ../../$(BIN)/oauth2proxy github.com/oauth2-proxy/oauth2-proxy/v7

$(BIN)/dockerfile-frontend: buildkit/go.mod
	@mkdir -p $(BIN)
	cd buildkit && $(GOBUILD) -ldflags "-s -w" -o "$(abspath $@)" github.com/moby/buildkit/frontend/dockerfile/cmd/dockerfile-frontend

$(BIN)/gotestsum: tools/gotestsum/go.mod
	@mkdir -p $(BIN)
	cd tools/gotestsum && $(GOBUILD) -o ../../$(BIN)/gotestsum gotest.tools/gotestsum

$(BIN)/nfpm: tools/nfpm/go.mod
	@mkdir -p $(BIN)
	cd tools/nfpm && $(GOBUILD) -ldflags "-s -w" -o ../../$(BIN)/nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm

$(BIN)/cyclonedx-gomod: tools/cyclonedx-gomod/go.mod
	@mkdir -p $(BIN)
	cd tools/cyclonedx-gomod && $(GOBUILD) -ldflags "-s -w" -o ../../$(BIN)/cyclonedx-gomod github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod

ARCH ?= amd64 arm64
FORMATS ?= deb rpm tar.gz
DIST := dist

.PHONY: packages
packages: $(BIN)/nfpm $(BIN)/cyclonedx-gomod ## make .deb, .rpm and .tar.gz for ARCH (default: amd64 arm64) in dist/, with checksums and SBOMs
	@./packaging/all.sh $(BIN) $(DIST) "$(ARCH)" "$(FORMATS)"

CLIENTS ?= $(foreach os,linux darwin windows,$(os)-amd64 $(os)-arm64)
for_platform = GOOS=$(word 1,$(subst -, ,$*)) GOARCH=$(word 2,$(subst -, ,$*))

.PHONY: clients check-clients release
clients: $(addprefix client-,$(CLIENTS)) ## build the client-only skep for CLIENTS (default: Linux, macOS and Windows on amd64 and arm64) in bin/client
check-clients: $(addprefix check-client-,$(CLIENTS)) ## compile and vet the clients

client-%: go-version
	$(for_platform) $(GOBUILD) -tags client -ldflags "-s -w $(LDFLAGS)" -o $(BIN)/client/$*/ ./cmd/skep

# Other systems share nothing with the build cache, and compile a third faster without optimization.
check-client-%: export GOFLAGS += $(if $(filter linux-$(shell $(GO) env GOHOSTARCH),$*),,'-gcflags=all=-dwarf=false -N -l')
# Vet gets the packages whose files differ between systems, without their tests, which need Linux.
check-client-%: go-version
	$(for_platform) $(GOBUILD) -tags client -ldflags "-s -w" -o /dev/null ./cmd/skep
	export $(for_platform); $(GO) list -tags client -deps -f '{{if and .Module .Module.Main .IgnoredGoFiles}}{{range .GoFiles}}{{$$.Dir}}/{{.}} {{end}}{{end}}' ./cmd/skep | \
		sed 's/ $$//' | xargs -L1 $(GO) vet $(TOOLEXEC) -tags client

release: deps-release packages clients ## write the files of a release page to dist/: packages, clients, examples, install.sh and checksums
	@./packaging/release.sh $(BIN) $(DIST) $(CLIENTS)
	@echo "the release is in $(DIST)"

.PHONY: site
site: deps-site ## build the manual as a static site with search in bin/site, and check its links
	$(GO) test $(TESTFLAGS) -run '^TestLinks$$' .
	./tools/site.sh $(BIN)/site
	@touch $(BIN)/site/go.mod # keeps the copies of the examples out of ./...

.PHONY: repository
repository: deps-repository ## make a signed apt and rpm repository of dist/ in REPOSITORY (default: dist/repository); KEY=your GPG key, URL=its address
	@./packaging/repository.sh $(DIST) "$(or $(REPOSITORY),$(DIST)/repository)" "$(KEY)" "$(URL)"

.PHONY: clean
clean: ## remove what was built
	rm -rf $(BIN)
