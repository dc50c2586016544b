# On a fresh Debian or Ubuntu machine:
#   make demo    install the build tools, build, run a harmless intrusion and show its incident
#   make test    test every crate, with real BPF programs, clusters and a browser (uses sudo)
# If you have only a compiler:
#   make test-unit

SHELL := /bin/bash
.DEFAULT_GOAL := help
export CARGO ?= cargo
# dev/setup.sh puts tools here if the system has no suitable version.
export PATH := $(CURDIR)/.tools/path:$(PATH)
# The binaries that we ship.
BINARY_NAMES := tiercel-agent tiercel-aggregator tiercel-certs tiercelctl
BINARIES := $(addprefix -p ,$(BINARY_NAMES))
# Falco compatibility test data. See docs/reference/compatibility-data.md.
export TIERCEL_COMPAT_DIR ?= $(CURDIR)/.compat-data
# Cargo profile for benchmarks and the simulation. Published results use `release`, which takes much longer to build.
PROFILE ?= measure
# How long to run each fuzz target.
FUZZ_SECONDS ?= 600
# First seed and number of seeds. Each seed takes about a minute for `chaos` and a few seconds for `sim`.
SEED ?= 1
chaos: SEEDS ?= 20
sim: SEEDS ?= 1000
mutants: SEEDS ?= 300

# All targets are phony.
.PHONY: $(shell grep -oE '^[a-z-]+:' Makefile | tr -d :)

help:
	@awk -F ':.*## ' '/^##@/ { printf "\n%s\n", substr($$0, 5) } /^[a-z-]+:.*## / { printf "  %-17s %s\n", $$1, $$2 }' Makefile

##@ Build and release

setup: ## install all dependencies for building and testing
	@dev/setup.sh test-all

build: ## build all binaries
	@dev/setup.sh build
	$(CARGO) build --workspace --locked

docs: ## build the manual in target/book
	@dev/setup.sh docs
	PATH="$$PATH:.tools/mdbook/bin" mdbook build docs

reference: ## regenerate the pages in docs/reference (update the schemas with UPDATE_EXPECT=1 first)
	@dev/setup.sh test-integration
	$(CARGO) build --locked $(BINARIES)
	PATH="$(CURDIR)/target/debug:$$PATH" .tools/bin/python3 -B dev/docs/reference.py

baseline: ## record the protocols and stable interfaces that `make check` compares against
	@dev/setup.sh check
	python3 -B dev/baseline/check.py --update

packages: ## build deb and rpm packages, archives, images and the chart in target/packages; the agent image includes RULES/*.yaml
	@dev/setup.sh packages
	deploy/packages/compile.sh $$(dpkg --print-architecture) $(BINARY_NAMES)
	@deploy/packages/build.sh

release: ## build x86-64 and arm64 artifacts for REGISTRY in target/dist, without signing or uploading them
	@: $${REGISTRY:?see docs/tasks/releases.md}
	@dev/setup.sh cross
	@dev/setup.sh release
	deploy/packages/compile.sh amd64 $(BINARY_NAMES)
	deploy/packages/compile.sh arm64 $(BINARY_NAMES)
	@deploy/packages/release.sh "$$REGISTRY"

##@ Try it

demo: ## run a harmless intrusion against a small service, and show its incident (uses sudo if it can)
	@[ "$${SUDO_USER:-root}" = root ] || [ "$$(id -u)" != 0 ] || { echo "Run 'make demo' without sudo, so that only the agent runs as root." >&2; exit 1; }
	@echo 'The demo uses sudo to install missing build tools, and to start the agent, which needs root to load its'
	@echo 'BPF programs. The agent sees and can kill only the processes of the demo.'
	@dev/setup.sh build
	$(CARGO) build --locked --no-default-features --config dev/demo/quick-build.toml $(BINARIES)
	@dev/demo/start.sh

demo-stop: ## stop the demo and remove its files
	@dev/demo/stop.sh

lab: ## start an aggregator and three disposable Debian hosts with agents (as root; see dev/lab/README.md)
	@dev/setup.sh lab
	$(CARGO) build --locked $(BINARIES)
	@dev/lab/lab.sh up

lab-stop: ## stop the lab and remove its files
	@dev/lab/lab.sh down

lab-record: ## re-record the lab alerts used by the benchmarks and `tiercel-loadtest day` (as root)
	@dev/setup.sh lab
	$(CARGO) build --locked $(BINARIES)
	@dev/lab/lab.sh record loadtest/src/recorded/alerts.jsonl

lifecycle: ## create, reconfigure, restore and upgrade a cluster, showing each command (2 minutes)
	@dev/setup.sh build
	$(CARGO) build --locked $(BINARIES)
	@dev/lifecycle/lifecycle.sh

##@ Test

test: ## test every crate, with BPF programs, clusters and a browser (uses sudo); TEST_ARGS takes test names
	@dev/setup.sh test
	@dev/test.sh default $(TEST_ARGS)

test-integration: ## test with container runtimes, test hosts and third-party services, which it installs (uses sudo)
	@dev/setup.sh test-integration
	@dev/test.sh integration $(TEST_ARGS)

test-all: ## run both, and the slow tests: more seeds, an upgrade, large third-party services, workloads, disguised attacks and two kernels
	@dev/setup.sh test-all
	tests/support/upgrade/build.sh
	@TIERCEL_SIMULATION_SEEDS=16 dev/test.sh all $(TEST_ARGS)
	$(MAKE) test-lineage
	$(MAKE) test-workloads
	$(MAKE) test-disguises
	$(MAKE) test-kernels SCENARIOS="smoke response model" KERNELS="5.10 newest"
	$(MAKE) test-kernels SCENARIOS=preemption KERNELS=newest CPUS=1 PREEMPT="lazy-fallback full"
	$(MAKE) test-kernels SCENARIOS=lossless KERNELS=newest

compat-data: ## download Falco's rules and captures for the compatibility tests
	@dev/compat-data.sh

# Runs the tests in src/, except `*_with_server`. The few that need root or Falco's data are skipped if those aren't
# available.
test-unit: HAS_CLANG = $(and $(wildcard /usr/include/bpf/bpf_core_read.h),$(or $(CLANG),$(shell compgen -c clang | grep -Ex 'clang(-[0-9]+)?')))
test-unit: ## run the unit tests (no root, servers or setup required)
	CI= $(CARGO) test --workspace $(if $(HAS_CLANG),,--exclude tiercel-ebpf --exclude 'tiercel-agent*') --lib --bins --locked \
	  --no-fail-fast --quiet -- --skip _with_server
	@$(if $(HAS_CLANG),,echo 'SKIPPED: agent tests (install clang and libbpf-dev to build the BPF programs)')

##@ Test in real environments

test-packages: ## test the `make packages` artifacts with the tutorials and task pages, Debian 11 and 12 systemd containers, and Docker Compose (as root)
	@dev/setup.sh test-packages
	@dev/setup.sh lab
	@dev/packages/test-tutorials.sh
	tests/support/upgrade/build.sh
	@dev/packages/test-tasks.sh
	@dev/packages/test.sh
	@dev/packages/test-debian-11.sh
	@dev/packages/test-images.sh
	@$(MAKE) test-ansible

test-ansible: ## run the Ansible playbook repeatedly on five hosts, with the `make packages` artifacts (as root)
	@dev/setup.sh ansible
	@dev/packages/test-ansible.sh

test-release: ## publish the `make release` artifacts to a local registry and verify them (as root)
	@dev/setup.sh release
	@dev/packages/test-release.sh

test-crashes: ## test panic containment with the release profile, in target/planted
	@dev/setup.sh test
	$(CARGO) build --release --locked --target-dir target/planted $(BINARIES) -p tiercel-panic --features planted
	TIERCEL_BIN_DIR=$(CURDIR)/target/planted/release dev/test.sh integration crashes::

test-kernels: ## test the agent on Debian kernels in QEMU; see dev/kernels/test.sh for KERNELS, SCENARIOS and other options (uses sudo)
	@dev/setup.sh kernels
	@dev/as-root.sh dev/kernels/test.sh

test-cost: ## count the instructions that the agent adds to syscalls in QEMU, and compare them with the baseline (uses sudo)
	@$(MAKE) --no-print-directory test-kernels SCENARIOS=cost KERNELS="$(or $(KERNELS),6.12 newest)"

test-falco-chart: ## test every value in Falco's Helm charts, and run the attack tests with Falco's DaemonSet mounts (as root)
	@dev/setup.sh test-integration
	$(CARGO) build --locked -p tiercelctl
	PATH="$$PATH:.tools/kubernetes/bin" .tools/bin/python tests/operations/helm/leaves.py target/debug/tiercelctl .compat-data/charts/*/values.yaml
	@dev/kubernetes/test-agent.sh falco-pod-agent.sh

test-cluster: ## test the Helm chart with HELM_ARGS in the KUBECONFIG cluster, or in a new local cluster (as root)
	@[ -n "$$KUBECONFIG" ] || dev/setup.sh cluster
	@dev/kubernetes/test.sh $(HELM_ARGS)

# Builds the same targets as dev/test.sh, so that `make test-all` doesn't compile anything twice.
test-lineage: ## check that incidents list and stop implants, however they were launched (uses sudo)
	@dev/setup.sh lab
	$(CARGO) build --workspace --bins --tests --locked
	dev/as-root.sh /usr/bin/python3 -B dev/lab/lineage.py

# A debug build can't keep up with these tests, and drops events.
test-workloads test-disguises bench-detection bench-noise: export TIERCEL_BIN_DIR ?= $(CURDIR)/target/measure

test-workloads: ## check that benign workloads on disposable hosts cause no false positives; MINUTES=60 loops them (uses sudo)
	@dev/setup.sh detection
	$(CARGO) build --locked --profile measure -p tiercel-agent
	dev/as-root.sh /usr/bin/python3 -B dev/detection/workloads.py $(addprefix --minutes ,$(MINUTES))
	dev/as-root.sh /usr/bin/python3 -B dev/detection/takeovers.py
	dev/as-root.sh /usr/bin/python3 -B dev/detection/data.py

test-disguises: ## check that attacks still notify when they pose as trusted programs (uses sudo)
	@dev/setup.sh detection
	$(CARGO) build --locked --profile measure -p tiercel-agent
	dev/as-root.sh /usr/bin/python3 -B dev/detection/disguises.py

##@ Find bugs

chaos: ## inject faults into a real cluster (SEED=1, SEEDS=20); fails on a lost alert or a duplicate notification
	@dev/setup.sh test-integration
	$(CARGO) build --locked -p tiercel-aggregator -p tiercel-certs -p tiercel-loadtest
	target/debug/tiercel-loadtest chaos --seed $(SEED) --seeds $(SEEDS)

soak: MINUTES ?= 120
soak: export TIERCEL_BIN_DIR ?= $(CURDIR)/target/release
soak: ## run work, intrusions and restarts in a three-member lab (MINUTES=120, SEED=1); fails on a lost alert or a leak (uses sudo)
	@dev/setup.sh lab
	$(CARGO) build --release --locked $(BINARIES)
	dev/as-root.sh /usr/bin/python3 -B dev/lab/soak.py --minutes $(MINUTES) --seed $(SEED)

sim: ## simulate a cluster with faults and power failures (SEED=1, SEEDS=1000); each seed is reproducible
	@dev/setup.sh build
	TIERCEL_SIMULATION_FIRST_SEED=$(SEED) TIERCEL_SIMULATION_SEEDS=$(SEEDS) $(CARGO) test --profile $(PROFILE) --locked -p tiercel-aggregator --test simulation \
	  -- invariants_hold_for_all_seeds no_seed_loses_a_notification --nocapture --test-threads=1

mutants: ## inject known bugs into a copy of the source tree; fails if the tests miss any
	@dev/setup.sh build
	SEEDS=$(SEEDS) tests/mutants/run.sh

fuzz: ## fuzz every parser that handles external input (FUZZ_SECONDS=600 per target)
	@dev/setup.sh fuzz
	@dev/fuzz.sh $(FUZZ_SECONDS)

##@ Benchmarks

bench: ## benchmark rule evaluation, syscall overhead, lineages, the replicated state machine and history search
	@dev/setup.sh build
	$(CARGO) bench --profile $(PROFILE) --locked -p tiercel-detection --bench engine
	$(CARGO) bench --profile $(PROFILE) --locked -p tiercel-agent
	TIERCEL_BENCH=1 $(CARGO) test --profile $(PROFILE) --locked -p tiercel-agent-journal lineage_from_a_full_journal -- --nocapture
	$(CARGO) bench --profile $(PROFILE) --locked -p tiercel-aggregator --bench state
	$(CARGO) bench --profile $(PROFILE) --locked -p tiercel-history --bench search

bench-detection: ## score the built-in rules and Falco's rules against the Atomic Red Team checkout in ATOMICS (as root)
	@: $${ATOMICS:?see dev/detection/README.md}
	@dev/setup.sh detection
	$(CARGO) build --locked --profile measure -p tiercel-agent
	/usr/bin/python3 -B dev/detection/atomics.py "$$ATOMICS" $(addprefix --falco-rules ,$(wildcard $(TIERCEL_COMPAT_DIR)/rules))

bench-noise: ## count the threads and pages that an ordinary fleet causes in six simulated days; BENCH_ARGS=--verbose lists them (uses sudo)
	@dev/setup.sh noise
	$(CARGO) build --locked --profile measure $(BINARIES)
	dev/as-root.sh /usr/bin/python3 -B dev/detection/fleet.py $(BENCH_ARGS)

bench-load: ## count dropped events under heavy load, and time a critical alert during a flood
	@dev/setup.sh build
	$(CARGO) build --profile $(PROFILE) --locked $(BINARIES)
	TIERCEL_LOAD_FULL=1 $(CARGO) test --profile $(PROFILE) --locked -p tiercel-tests --test capture counted_load -- --nocapture
	$(CARGO) test --profile $(PROFILE) --locked -p tiercel-tests --test delivery flood:: -- --nocapture

bench-sensor: ## measure the agent's overhead, resource usage and latency; BENCH_ARGS takes other agent binaries and options (uses sudo)
	@dev/setup.sh bench-sensor
	$(CARGO) build --profile $(PROFILE) --locked -p tiercel-agent
	dev/as-root.sh dev/bench-sensor.py target/$(PROFILE)/tiercel-agent $(BENCH_ARGS)

bench-cluster: ## compare a three-member cluster's throughput, failover time and memory usage with Alertmanager's
	@dev/setup.sh bench
	$(CARGO) build --profile $(PROFILE) --locked -p tiercel-aggregator -p tiercel-certs -p tiercel-loadtest
	target/$(PROFILE)/tiercel-loadtest bench

bench-web: ## measure Overview and incident page load times with 1,000,000 alerts
	@dev/setup.sh test
	$(CARGO) build --profile $(PROFILE) --locked -p tiercel-aggregator -p tiercel-certs -p tiercelctl -p tiercel-loadtest
	TIERCEL_BENCH=1 $(CARGO) test --profile $(PROFILE) --locked -p tiercel-tests --test operations analyst_finds_simulated_attacks -- --nocapture

##@ Format and lint

RUFF := .tools/ruff/bin/ruff

# Run the fast checks first.
check: export PATH := $(PATH):$(CURDIR)/.tools/actionlint/bin:$(CURDIR)/.tools/deny/bin
check: check-format ## check formatting, spelling, workflows, stable interfaces, dependencies, the web UI and lints without modifying files
	.tools/typos/bin/typos
	actionlint
	$(RUFF) check
	python3 -B dev/baseline/check.py
	python3 -B dev/baseline/test.py
	$(CARGO) deny --locked check bans licenses sources
	@if $(CARGO) deny fetch db; then $(CARGO) deny --locked check --disable-fetch advisories; \
	  else echo 'NOT CHECKED: security advisories (failed to fetch the advisory database)'; fi
	cd aggregator/web && npm run --silent check
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

# shfmt is configured in .editorconfig, clang-format in .clang-format, and Ruff in ruff.toml.
# `shfmt --find` also detects scripts by their shebang.
LIST_SCRIPTS := set -o pipefail; git ls-files -z | xargs -0 shfmt --find
LIST_C_FILES := set -o pipefail; git ls-files '*.c' '*.h'

check-format:
	@dev/setup.sh check
	$(CARGO) fmt --all --check
	$(LIST_SCRIPTS) | xargs shfmt --diff
	$(LIST_C_FILES) | xargs clang-format-19 --dry-run --Werror
	$(RUFF) format --check

fix: ## format the code and apply lint suggestions
	@dev/setup.sh check
	$(CARGO) fmt --all
	$(LIST_SCRIPTS) | xargs shfmt --write
	$(LIST_C_FILES) | xargs clang-format-19 -i
	$(RUFF) check --fix-only
	$(RUFF) format
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
