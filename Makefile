# Everything is built and tested from here. `make` alone lists the targets.
SHELL := /bin/bash
GO ?= go
BIN := bin
COMMIT := $(shell git describe --always --dirty --abbrev=7 --exclude '*' 2>/dev/null)
RUN ?= .
# The packages below e2e that `make e2e` runs, longest first.
E2E ?= machines faults network services https workloads storage cluster security runtime cli images install compat upgrade ui
export PATH := $(PATH):/usr/sbin:/sbin
export CGO_ENABLED ?= 0
# Builds, tests and linters use the same flags, so that they share the build cache.
export GOFLAGS ?= -trimpath
# The build date is that of the commit, so that builds are reproducible.
export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || stat -c %Y cmd/skep/version.go)
# Randomized tests use a fixed seed, so that failures are caused by the change under test. `make full` uses a new seed.
export SKEP_SEED ?= 1
export RAPID_SEED ?= $(SKEP_SEED)
GOBUILD := $(GO) build -trimpath -buildvcs=false
LDFLAGS = -X main.linkedCommit=$(COMMIT) -X main.linkedTime=$(shell date -u -d @$(SOURCE_DATE_EPOCH) +%FT%TZ)

.PHONY: help
help: ## list the targets
	@awk -F':.*## ' '/^[a-z0-9-]+:.*## /{printf "  make %-15s %s\n", $$1, $$2}' Makefile

.PHONY: deps
deps: ## install the Debian packages that building, running and testing need
	@./tools/deps.sh

.PHONY: build
build: programs ## build skep, the programs that it needs and the example image, in bin/
	@./examples/hello/build.sh $(BIN)

.PHONY: programs
programs: # the programs that packages contain, for GOARCH
	@mkdir -p $(BIN)
	$(GOBUILD) -ldflags "-s -w $(LDFLAGS)" -o $(BIN)/skep ./cmd/skep
	$(GOBUILD) -ldflags "-s -w" -o $(BIN)/ ./cmd/containerd-shim-skep-v1 ./cmd/skep-*

.PHONY: buildkit
buildkit: ## build the image builder in bin/; only image builds need it, and it takes minutes the first time
	@mkdir -p $(BIN)
	cd buildkit && $(GOBUILD) -ldflags "-s -w" -o "$(abspath $(BIN))/" ./skep-buildkit

.PHONY: up
up: deps build ## start a node on this machine, deploy examples/hello and show it working
	@./examples/hello/up.sh $(BIN)

.PHONY: down
down: ## stop the node and everything it runs
	$(BIN)/skep down

# Test targets write the events of `go test -json` to $(RESULTS)/TARGET.json, which includes the output of every test.
RESULTS := $(BIN)/results
GOTESTSUM = "$(abspath $(BIN))/gotestsum" --jsonfile "$(abspath $(RESULTS))/$@.json"
GOTEST = $(GOTESTSUM) --format pkgname-and-test-fails --format-hide-empty-pkg --
E2ETEST = PATH="$$PATH:$(abspath $(BIN))/docker-engine/usr/bin:$(abspath $(BIN))/clients/bin:$(abspath $(BIN))/seaweedfs/bin" \
	$(GOTESTSUM) --format testname -- -count=1 -timeout 45m -parallel 1
# The conformance suite that tests loopcsi refuses the flag -parallel of E2ETEST.
UNIT = $$($(GO) list ./... | grep -v /e2e) ./e2e/storage/loopcsi
# Packages whose tests take about a minute or more. `make check` leaves them to `make test`.
SLOW := /internal/(sim|control/replica|worker/dataplane|worker/runtime/containerd)$$

.PHONY: check
check: fmt-check lint tidy vuln build $(BIN)/gotestsum ## format, lint, tidy, vuln and the fast unit tests
	$(GOTEST) $$($(GO) list ./... | grep -Ev '/e2e|$(SLOW)')

.PHONY: test
test: deps fmt-check lint tidy unit unit-buildkit e2e ## format, lint, tidy, all unit tests and e2e, in about 35 minutes (root); CI runs this
	@echo "The slowest tests:"
	@cat $(RESULTS)/{unit,unit-buildkit,e2e}.json | $(BIN)/gotestsum tool slowest --num 20
	$(GO) run ./tools/skipcheck .ci/skips.txt $(RESULTS)/{unit,unit-buildkit,e2e}.json

.PHONY: fmt
fmt: $(BIN)/golangci-lint ## format the source
	$(BIN)/golangci-lint fmt

.PHONY: fmt-check
fmt-check: $(BIN)/golangci-lint
	@diff=$$($(BIN)/golangci-lint fmt --diff); if [ -n "$$diff" ]; then echo "$$diff"; echo "run make fmt"; exit 1; fi

.PHONY: lint lint-go lint-shell lint-js
lint: lint-go lint-shell lint-js ## lint the Go source, the shell scripts and the web UI's JavaScript

lint-go: $(BIN)/golangci-lint
	$(BIN)/golangci-lint run ./...
	cd buildkit && "$(abspath $(BIN))/golangci-lint" run ./...

lint-shell:
	@command -v shellcheck >/dev/null || ./tools/deps.sh shellcheck:shellcheck
	git grep --untracked -InE '^#!.*sh$$' | sed -n 's/:1:#!.*//p' | xargs shellcheck

lint-js: $(BIN)/.eslint/eslint.config.mjs
	$(BIN)/.eslint/node_modules/.bin/eslint --config $< $$(git ls-files '*.js')

.PHONY: tidy
tidy: ## check that go.mod is tidy
	@for dir in . buildkit; do $(GO) -C $$dir mod tidy -diff >/dev/null || { echo "$$dir/go.mod is not tidy: run go mod tidy there"; exit 1; }; done

vuln: $(BIN)/govulncheck ## look for known vulnerabilities, if the Go vulnerability database or its mirror GOVULNDB is reachable
	@./tools/vulncheck.sh $(BIN)/govulncheck

.PHONY: unit unit-deps unit-buildkit
unit: unit-deps build $(BIN)/gotestsum ## all unit, property, golden and simulation tests (root)
	$(GOTEST) -timeout 45m -run '$(RUN)' $(UNIT)

unit-deps: # the data plane is tested beside other firewalls; none of them is enabled
	@./tools/deps.sh iptables:iptables ufw:ufw nft:nftables nsenter:util-linux mkfs.ext4:e2fsprogs

unit-buildkit: $(BIN)/gotestsum
	cd buildkit && $(GOTEST) ./...

.PHONY: e2e e2e-deps
e2e: e2e-deps ## end-to-end tests with real daemons and containers (root); E2E selects packages, RUN tests
	$(E2ETEST) -p 3 -run '$(RUN)' $(addprefix ./e2e/,$(E2E))

e2e-deps: build buildkit $(BIN)/nfpm $(BIN)/pebble $(BIN)/gotestsum $(BIN)/.eslint/eslint.config.mjs # e2e/README.md lists which package needs what
	@command -v docker >/dev/null || ./tools/docker-engine.sh $(BIN)/docker-engine
	@./tools/deps.sh qemu-system-x86_64:qemu-system-x86 chromium:chromium cfssl:golang-cfssl nsenter:util-linux nft:nftables \
		apt-ftparchive:apt-utils gpg:gnupg rclone:rclone fusermount3:fuse3 restic:restic rsync:rsync setfacl:acl setfattr:attr
	@./tools/cosign.sh "$(abspath $(BIN))/cosign"
	@./tools/clients.sh $(BIN)/clients
	cd buildkit && $(GOBUILD) -o "$(abspath $(BIN))/" ./buildkit-testclient

.PHONY: interop
interop: deps build $(BIN)/gotestsum ## mixed swarms with Debian's Docker Engine as a worker and as a manager (root)
	@./tools/deps.sh iptables:iptables # for Docker Engine
	@./tools/docker-engine.sh $(BIN)/docker-engine
	$(E2ETEST) -run '$(RUN)' ./e2e/interop
	$(GO) run ./tools/skipcheck .ci/skips.txt $(RESULTS)/$@.json

# The targets of `make full`, each under 45 minutes. TestFullTargets checks that exactly one runs each test that needs SKEP_FULL.
FULL := test vuln interop full-upgrade full-compat full-https full-workloads full-storage full-install full-ui full-faults full-kernel \
	full-platforms full-systemd first-day full-selinux race race-swarm sim soak

.PHONY: full $(FULL)
full: export SKEP_SEED := $(shell date +%s)
full: ## run test, vuln, interop, the full-* targets, first-day, race, race-swarm, sim and soak, with a new seed; takes hours (root)
	$(MAKE) --keep-going $(FULL)

full-upgrade: deps build $(BIN)/gotestsum ## rolling upgrades from older versions, built from the git history
	@./tools/deps.sh restic:restic
	SKEP_FULL=1 $(E2ETEST) ./e2e/upgrade

full-compat: e2e-deps ## third-party clients, compose keys, and the test suites of Docker Engine and docker-py
	@./tools/docker-registry.sh $(BIN)/clients
	@./tools/deps.sh ansible-playbook:ansible promtool:prometheus \
		$(foreach p,docker jsondiff paramiko pytest pytest-timeout,/usr/share/doc/python3-$(p):python3-$(p))
	SKEP_FULL=1 $(GO) test -count=1 -run '^TestKeys$$' ./internal/edge/compose
	SKEP_FULL=1 $(E2ETEST) ./e2e/compat

full-https: e2e-deps ## the HTTPS router under load and failures, and each method of obtaining a certificate
	@./tools/deps.sh knotd:knot
	SKEP_FULL=1 $(E2ETEST) ./e2e/https

full-workloads: e2e-deps ## the tests of the workload labels that wait for minutes
	SKEP_FULL=1 $(E2ETEST) ./e2e/workloads

full-storage: e2e-deps ## the slow tests of volumes, backups, plugins and CSI
	@./tools/seaweedfs.sh $(BIN)/seaweedfs
	SKEP_FULL=1 $(E2ETEST) ./e2e/storage

full-install: e2e-deps $(BIN)/cyclonedx-gomod ## the .rpm, reproducible packages and go install
	@./tools/deps.sh dnf:dnf rpmsign:rpm createrepo_c:createrepo-c
	SKEP_FULL=1 $(E2ETEST) ./e2e/install

full-ui: e2e-deps ## every view of the web UI on examples/shop; long logs and many tabs
	SKEP_FULL=1 $(E2ETEST) ./e2e/ui

full-faults: deps build $(BIN)/gotestsum ## five minutes each of manager crashes and network chaos
	SKEP_CRASH_TIME=5m SKEP_CHAOS_TIME=5m $(E2ETEST) -run '^Test(Crash|NetworkChaos)$$' ./e2e/faults

full-kernel: machine-deps ## all data plane tests that need ESP, WireGuard, SCTP or ipvlan, in a virtual machine
	SKEP_FULL=1 $(E2ETEST) -run '^TestGuestKernel$$' ./e2e/machines

full-platforms: machine-deps ## a swarm on emulated arm64 machines and on the oldest supported kernel
	@./tools/deps.sh qemu-system-aarch64:qemu-system-arm
	SKEP_FULL=1 $(E2ETEST) -run '^TestMachines$$' ./e2e/machines

full-systemd: machine-deps ## the .deb on an emulated server with systemd and cgroup v2, through reboots and power loss
	$(MAKE) packages ARCH=amd64 FORMATS=deb
	SKEP_FULL=1 $(E2ETEST) -run '^TestMachine$$' ./e2e/machines

full-selinux: machine-deps ## SELinux labels, alone and with user namespaces, on an emulated server with an enforcing policy
	SKEP_FULL=1 $(E2ETEST) -run '^TestSELinux$$' ./e2e/machines

first-day: machine-deps ## the .deb and examples/shop on an emulated server with firewalld, MTU 1400 and needrestart
	$(MAKE) packages ARCH=amd64 FORMATS=deb
	SKEP_FULL=1 $(E2ETEST) -run '^TestFirstDay$$' ./e2e/machines

.PHONY: machine-deps
machine-deps: build $(BIN)/gotestsum
	@./tools/deps.sh qemu-system-x86_64:qemu-system-x86 mmdebstrap:mmdebstrap mke2fs:e2fsprogs

race: cgo-deps unit-deps build $(BIN)/gotestsum ## unit tests under the race detector; RUN selects tests
	CGO_ENABLED=1 $(GOTEST) -race -timeout 45m -run '$(RUN)' $$($(GO) list ./... | grep -Ev '/e2e|/bench|/internal/sim$$')

# instrument builds skep with the flags $(2) and the environment $(3) into the directory $(1), next to links to the other programs.
define instrument
	rm -rf $(1) && mkdir -p $(1)/data && ln $(BIN)/skep-* $(BIN)/containerd-shim-skep-v1 $(1)/
	$(3) $(GOBUILD) $(2) -ldflags "$(LDFLAGS)" -o $(1)/skep ./cmd/skep
endef

race-swarm: RUN = ^Test(Random|RandomSafety|Swarm|Managers|Lock|Network|CA|Logs)$$
race-swarm: cgo-deps build $(BIN)/gotestsum ## simulated and real swarms under the race detector (root); RUN selects tests
	$(call instrument,$(BIN)/race,-race,CGO_ENABLED=1)
	CGO_ENABLED=1 $(GO) test -race -cpu 1 -count=1 -timeout 25m -run '$(RUN)' ./internal/sim
	SKEP_BIN="$(abspath $(BIN))/race" GORACE="log_path=$(abspath $(BIN))/race/data/report atexit_sleep_ms=0" \
		$(E2ETEST) -p 1 -run '$(RUN)' ./e2e/{services,cluster,network,security,cli}; \
		status=$$?; ! grep -rh '' $(BIN)/race/data && exit $$status

.PHONY: cgo-deps
cgo-deps:
	@./tools/deps.sh gcc:gcc /usr/include/stdio.h:libc6-dev

COVER := -cover -coverpkg=./client/...,./cmd/...,./internal/...

.PHONY: cover
cover: unit-deps e2e-deps ## coverage of the unit and end-to-end tests, in bin/cover (root); E2E and RUN select tests
	$(call instrument,$(BIN)/cover,$(COVER))
	$(GOTEST) $(COVER) -count=1 -timeout 45m -run '$(RUN)' $(UNIT) -args -test.gocoverdir="$(abspath $(BIN))/cover/data"
	SKEP_BIN="$(abspath $(BIN))/cover" GOCOVERDIR="$(abspath $(BIN))/cover/data" $(E2ETEST) -p 3 -run '$(RUN)' $(addprefix ./e2e/,$(E2E))
	$(GO) tool covdata percent -i $(BIN)/cover/data
	$(GO) tool covdata textfmt -i $(BIN)/cover/data -o $(BIN)/cover/profile.txt
	$(GO) tool cover -html $(BIN)/cover/profile.txt -o $(BIN)/cover/index.html
	@$(GO) tool cover -func $(BIN)/cover/profile.txt | awk 'END {print "total: " $$3 " of statements; see $(BIN)/cover/index.html"}'

soak: build ## examples/shop on five nodes, under requests, releases and overlapping faults for SKEP_SOAK_TIME (default 35m; root)
	SKEP_SOAK_TIME=$${SKEP_SOAK_TIME:-35m} $(GO) test -count=1 -timeout 0 -v -run '^TestSoak$$' ./e2e/faults

.PHONY: screenshots
screenshots: e2e-deps ## write pictures of all views of the web UI to bin/screenshots, and update the manual's (root)
	@mkdir -p $(BIN)/screenshots
	SKEP_FULL=1 SKEP_SCREENSHOTS="$(abspath $(BIN))/screenshots" $(GO) test -count=1 -timeout 30m -run '^TestShopViews$$' ./e2e/ui
	cd $(BIN)/screenshots && for pair in broken-overview-desktop-light:overview updating-service-desktop-light:service \
		healthy-logs-desktop-dark:logs healthy-drain-desktop-light:plan broken-nodes-phone-dark:phone; do \
		cp $${pair%:*}.png "$(CURDIR)/docs/use/browser/$${pair#*:}.png"; done

.PHONY: bench
bench: deps build buildkit ## print the benchmark table and write bench/results, in 30 minutes (root)
	@./tools/clients.sh $(BIN)/clients
	@./tools/docker-engine-29.sh $(BIN)/docker-engine-29 # takes minutes the first time
	$(GO) run ./bench -bin $(BIN)
	@./tools/deps.sh chromium:chromium
	-SKEP_BENCH=1 $(GO) test -count=1 -v -run '^TestBrowser(Budget|Lines)$$' ./e2e/ui # the web UI's CPU time and memory

.PHONY: bench-router
bench-router: build ## compare the HTTPS router with the traefik, caddy and nginx that are in PATH, in seven minutes (root)
	$(GO) run ./bench/router -bin $(BIN)

.PHONY: bench-workloads
bench-workloads: deps build ## measure the reaction times of autoscaling and the leader's CPU use, in ten minutes (root)
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 30m -v -run '^TestBench' ./e2e/workloads

.PHONY: bench-storage
bench-storage: deps build ## measure moves of volumes beside rsync, and their downtime, in ten minutes (root)
	@./tools/deps.sh rsync:rsync
	SKEP_BENCH=1 $(GO) test -count=1 -timeout 30m -v -run '^TestBench' ./e2e/storage

.PHONY: bench-quick
bench-quick: deps build ## print the figures that regress most easily, in three minutes (root)
	$(GO) run ./bench -bin $(BIN) -out $(BIN)/bench -only idle,start,leader,scale,connections -engines skep,runtime -pairs 3 -rounds 5 -nodes 1000

sim: ## simulate whole swarms with faults for FOR (default 30m of simulated time) from SEED (default: the clock)
	@seed=$(or $(SEED),$$(date +%s)); echo "seed $$seed"; \
	$(GO) test -count=1 -timeout 45m ./internal/sim -run '^Test(Random(Safety|Automation|Moves)?|OutageDuringMonitorPeriod)$$' -seed $$seed -for $(or $(FOR),30m)

.PHONY: mutants
mutants: ## revert each safety fix in turn, and check that the simulation detects it; 15 minutes
	$(GO) test -count=1 -timeout 45m -v ./internal/sim -run '^TestMutants$$' -mutants

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 20s)
	@./tools/fuzz.sh $(or $(FUZZTIME),20s)

.PHONY: generate
generate: ## regenerate api from its .proto files, and the reference pages from the code
	./api/generate.sh
	$(GO) test -count=1 ./api ./internal/edge/skepapi ./internal/platform/policyfile -update
	$(GO) test -count=1 ./internal/edge/cli $(addprefix ./internal/edge/cli/,daemonconfig policycmd) \
		-run '^Test(Reference|RuleTable|ConfigurationPage|SampleFile)$$' -update

$(BIN)/golangci-lint: tools/golangci-lint/go.mod
	@mkdir -p $(BIN)
	cd tools/golangci-lint && $(GO) build -o ../../$(BIN)/golangci-lint github.com/golangci/golangci-lint/v2/cmd/golangci-lint

$(BIN)/govulncheck: tools/govulncheck/go.mod
	@mkdir -p $(BIN)
	cd tools/govulncheck && $(GOBUILD) -o ../../$(BIN)/govulncheck golang.org/x/vuln/cmd/govulncheck

$(BIN)/pebble: tools/pebble/go.mod
	@mkdir -p $(BIN)
	cd tools/pebble && $(GOBUILD) -o ../../$(BIN)/pebble github.com/letsencrypt/pebble/v2/cmd/pebble

$(BIN)/gotestsum: tools/gotestsum/go.mod
	@mkdir -p $(BIN)
	cd tools/gotestsum && $(GOBUILD) -o ../../$(BIN)/gotestsum gotest.tools/gotestsum

# Debian's ESLint is too old to parse the scripts. The browser tests take axe-core from here too. The leading dot hides node_modules from the go command.
$(BIN)/.eslint/eslint.config.mjs: $(wildcard tools/eslint/*)
	@command -v npm >/dev/null || ./tools/deps.sh npm:npm
	@mkdir -p $(@D) && cp tools/eslint/package*.json $(@D)/
	npm ci --prefix $(@D) --ignore-scripts --no-audit --no-fund
	@cp tools/eslint/eslint.config.mjs $@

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

.PHONY: repository
repository: ## make a signed apt and rpm repository of dist/ in REPOSITORY (default: dist/repository); KEY=your GPG key, URL=its address
	@./tools/deps.sh apt-ftparchive:apt-utils createrepo_c:createrepo-c rpmsign:rpm gpg:gnupg
	@./packaging/repository.sh $(DIST) "$(or $(REPOSITORY),$(DIST)/repository)" "$(KEY)" "$(URL)"

.PHONY: clean
clean: ## remove what was built
	rm -rf $(BIN)
