# README's two commands are `make run` and `make test`; `make help` lists the rest.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
ENV := source scripts/env.sh;
DATA ?= ./data
SEEDS ?= 10000
KILLS ?= 100
LOG ?= memory
CASES ?=
BASE ?=
SEED ?=
MINUTES ?= 10
WORKERS ?=
timed = @$(ENV) scripts/timed.sh '$(1)' $(2)
# Runs a command with the release build as the node under test.
with_release = env CHRONOSDB_BIN="$$(realpath "$${CARGO_TARGET_DIR:-target}")/release/chronosdb"
# Runs the steps of a target, which compat-tests/runner/targets.py lists.
steps = scripts/python.sh -m runner.run $(1) $(if $(CASES),--cases '$(CASES)') $(if $(WORKERS),--workers $(WORKERS)) $(if $(SEED),--seed $(SEED))
long_steps = $(call timed,$@,$(with_release) $(1) $(call steps,$@))
build_tests = $(call timed,build of tests,scripts/build-tests.sh)

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 18

packages: ## install the build's system packages where they are missing
	@scripts/packages.sh build

build: packages ## build the release binaries
	$(call timed,build,cargo build --release --locked --package broker --package admin)

build-dist: packages ## build the binaries of packages and benchmarks, with link-time optimization: ten minutes more
	$(call timed,build,cargo build --profile dist --locked --package broker --package admin)

dist: build-dist ## pack the binaries into dist/: an archive, a Debian package and a container image
	@scripts/packages.sh dist
	$(call timed,dist,scripts/dist.sh)

run: build ## build and start a node on 127.0.0.1:9092 with its data under ./data
	@$(ENV) exec "$${CARGO_TARGET_DIR:-target}/release/chronosdb" --data-dir $(DATA)

cluster: build ## build and start three nodes on 127.0.0.1 to 127.0.0.3, with their data under ./data-1 to ./data-3
	@$(ENV) exec scripts/cluster.sh 1 2 3

cluster-node: build ## N=1|2|3: start one node of `make cluster` again, for example after it was killed
	@$(ENV) exec scripts/cluster.sh $(N)

secure: build ## build and start a node on 127.0.0.1:9092 with TLS, a first user and an ACL, with its files under ./secure
	@$(ENV) exec scripts/secure.sh

demo: build ## with a node running: one record now, one in 5 s, and how late it was
	@$(ENV) "$${CARGO_TARGET_DIR:-target}/release/chronosctl" demo

# What the linters and the tests of each tier need. The check of the budgets imports the tests.
for-linters: packages
	@scripts/packages.sh linters
	@scripts/clients.sh python

for-quick-tests: packages
	@scripts/packages.sh quick-tests
	@scripts/clients.sh python

for-all-tests: packages
	@scripts/packages.sh tests
	@scripts/clients.sh

verify: for-linters ## before each commit: format, linters, layering, and the time budgets of the tests; changes nothing
	$(call timed,format,cargo fmt --all --check)
	$(call timed,layering,cargo-deny --offline check bans licenses sources)
	$(call timed,lock file of the fuzz targets,cargo fetch --locked --quiet --manifest-path fuzz/Cargo.toml)
	$(call timed,circles of imports,scripts/import_circles.py)
	$(call timed,linters of scripts,scripts/lint.sh)
	$(call timed,messages in the manual,python3 -B scripts/check_messages.py)
	$(call timed,budgets of tests,scripts/python.sh -m runner.budget)
	$(call timed,clippy,cargo clippy --workspace --all-targets --locked -- -D warnings)

check: for-linters for-quick-tests ## BASE=COMMIT: linters and unit tests for what has changed, and the shortest black-box tests
	$(call timed,check,env WORKERS=$(WORKERS) scripts/check.sh $(BASE))

test: for-quick-tests ## CASES=...: before each commit: unit tests, black-box tests of under 15 s, old data, one torture round
	$(build_tests)
	$(call timed,test,$(call steps,test))

test-slow: for-all-tests ## CASES=...: rustdoc, and the tests that take longer or need Java, Go, Node.js or a browser; CI runs it after `make test`
ifeq ($(CASES),)
	$(call timed,documentation,env RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked --quiet)
	$(call timed,linters of client suites,scripts/lint.sh clients)
endif
	$(build_tests)
	$(call timed,test-slow,$(call steps,test-slow))

durations: for-all-tests ## CASES=...: measure the black-box tests that compat-tests/durations.tsv lacks, or these again
	$(build_tests)
	@$(ENV) failed=0; for tier in test test-slow; do \
	  $(call steps,$$tier) -- --record-durations $(if $(CASES),,--without-duration) || failed=1; \
	done; scripts/python.sh -m runner.budget --prune; exit $$failed

simulate: ## SEEDS=N LOG=memory|stored: histories of simulated clusters: steps, faults of each kind, invariants checked, violations
	$(call timed,simulate,cargo run --locked --quiet --package replication --example simulate -- log=$(LOG) seeds=$(SEEDS))

soak: build for-all-tests ## SEED=N CASES=...: the fault tests of one node with long rounds (over two hours)
	$(build_tests)
	$(call long_steps)

test-cluster: build for-all-tests ## KILLS=100: nodes of a cluster are killed, paused and cut off under load: acked records lost, doubled or early = 0; also test-links, test-upgrade, all clients and tools
	$(build_tests)
	@$(ENV) scripts/released.sh > /dev/null
	$(call long_steps,CHRONOS_CLUSTER_KILLS=$(KILLS))

test-links: build for-all-tests ## CASES=...: three nodes on slow links, with slow disks and behind a firewall: times to create a topic and to fail over, and what health says
	$(call timed,links and disks,$(with_release) scripts/python.sh -m cluster.links_and_disks $(foreach case,$(CASES),'$(case)'))

test-upgrade: build for-all-tests ## three nodes of the last release are upgraded under load, one goes back and forth, and the upgrade is finished: errors at clients = 0; older clusters are migrated
	@$(ENV) scripts/released.sh > /dev/null
	$(call long_steps)

test-damage: build for-quick-tests ## CASES=...: each file of one node is damaged in each way, while it runs and after stops, kills and power losses: cells failed = 0
	$(call long_steps)

test-alerts: build for-all-tests ## CASES=...: real faults make each alert fire in Prometheus, and its advice ends it: alert, fault, seconds; needs root
	$(call long_steps)

test-packages: build for-quick-tests ## the archive, the Debian package on a booted Debian, and the image in podman, made of the release build; needs root
	@scripts/packages.sh package-tests
	@scripts/clients.sh debian
	$(build_tests)
	$(call long_steps)

test-ecosystem: build ## CASES=...: the guides for Streams, Spring, Debezium, MirrorMaker, Flink and others with Apache Kafka, one node and three: program, version, result
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh ecosystem $(CASES)
	$(call timed,test-ecosystem,env CHRONOSDB_BIN="$${CHRONOSDB_BIN:-$${CARGO_TARGET_DIR:-target}/release/chronosdb}" scripts/python.sh -m ecosystem.run $(CASES))

test-chart: build ## CASES=...: the Helm chart on a Kubernetes API server, its pods in podman, and the compose file of a cluster; needs root and micromamba
	@scripts/packages.sh chart
	$(call timed,test-chart,env CHRONOSDB_BIN="$${CHRONOSDB_BIN:-$${CARGO_TARGET_DIR:-target}/release/chronosdb}" python3 -B compat-tests/deployment/chart.py $(CASES))

test-containers: build ## CASES=...: the image with Testcontainers for Java, Python and Go, in podman, and the time until the first record; needs root and micromamba
	@scripts/packages.sh tests
	@scripts/packages.sh chart
	$(call timed,test-containers,env CHRONOSDB_BIN="$${CHRONOSDB_BIN:-$${CARGO_TARGET_DIR:-target}/release/chronosdb}" python3 -B compat-tests/for_tests/in_containers.py $(CASES))

torture: build for-all-tests ## SEED=N MINUTES=10: all features at once on three to five nodes under random faults; then each replica leads: anomalies = 0
	$(call timed,torture,$(with_release) scripts/python.sh -m torture.run --minutes $(MINUTES) --logs "$${CARGO_TARGET_DIR:-target}" $(if $(SEED),--seed $(SEED)))

forward-soak: build for-all-tests ## a million held records forwarded to Apache Kafka, while it and the node are killed ten times each; then three nodes as the source
	$(build_tests)
	$(call long_steps)

pull-soak: build for-all-tests ## 200,000 reminders and cancels in transactions of Apache Kafka, while it, the worker and three nodes are killed ten times each
	$(call long_steps)

bench-pull: build ## pulling from Apache Kafka, and MirrorMaker 2 beside it: rate, CPU, and the time until a cancel has acted
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,bench-pull,$(with_release) CHRONOSCTL_BIN="$${CARGO_TARGET_DIR:-target}/release/chronosctl" PYTHONPATH=bench scripts/python.sh -u -m bench_pull)

bench-forward: build-dist ## forwarding to Apache Kafka, and MirrorMaker 2 beside it: lateness, rate, CPU
	@scripts/packages.sh tests
	$(call timed,bench-forward,bench/bench_forward.sh)

chaos-single: build for-all-tests ## kill -9 of the broker under groups, transactions, a copier, zombies and late requests: anomalies = 0
	$(call long_steps)

oracle: for-quick-tests ## the same requests to Apache Kafka 4.3.1 and to us: cases, agreed, listed differences, unlisted
	@scripts/packages.sh java
	@compat-tests/peers/kafka-peer libs > /dev/null
	$(build_tests)
	$(call timed,oracle,env CHRONOSDB_BIN="$${CARGO_TARGET_DIR:-target}/debug/chronosdb" scripts/python.sh -m oracle.run)

docs: packages ## make the reference pages of docs/ anew from what they describe
	$(build_tests)
	@$(ENV) for program in chronosdb chronosctl; do "$${CARGO_TARGET_DIR:-target}/debug/$$program" docs docs/reference; done

screenshots: build for-all-tests ## a picture of each page of the console with made-up data, light, dark and narrow, in target/screenshots
	$(call timed,screenshots,$(with_release) scripts/python.sh -m console.screenshots target/screenshots)

bench: build-dist ## us and Apache Kafka 4.3.1 in turn, three rounds: rates, latencies, CPU, memory and their ratios
	@scripts/packages.sh tests
	$(call timed,bench,bench/bench.sh)

bench-held: build-dist ## held records and schedules: lateness, bursts, limits, memory, and NATS JetStream and Redis beside them
	$(call timed,bench-held,bench/bench_held.sh)

bench-native: build-dist ## message ids with a window of 100 million, and replay of 20 GB: rates, memory, times
	$(call timed,bench-native,bench/bench_native.sh)

bench-groups: build-dist ## groups, transactions and compaction, us and Apache Kafka 4.3.1 in turn: joins, commits, loads, CPU, memory
	@scripts/packages.sh tests
	$(call timed,bench-groups,bench/bench_groups.sh)

bench-cluster: build-dist for-all-tests ## three nodes of ours and of Apache Kafka 4.3.1 in turn: rates, CPU, and how long they are away after faults
	$(call timed,bench-cluster,bench/bench_cluster.sh)

bench-cost: build-dist ## the CPU of three nodes beside one node, three of Apache Kafka 4.3.1, and a program that only appends and passes on
	@scripts/packages.sh tests
	$(call timed,floor,cargo build --release --locked --package kafka-compat --example floor)
	$(call timed,bench-cost,bench/bench_cost.sh)

bench-delivery: build-dist ## work queues of ours, Apache Kafka 4.3.1 and NATS JetStream, on one node and three: rates, CPU, lateness of retries, memory
	@scripts/packages.sh tests
	$(call timed,bench-delivery,bench/bench_delivery.sh)

bench-backup: build ## CASES=...: backups of three nodes: latency, CPU, requests, and the restore of a lost cluster
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,bench-backup,$(with_release) PYTHONPATH=bench scripts/python.sh -u -m bench_backup $(CASES))

bench-pages: build ## CASES=...: measure the tables of docs/benchmarks.md one by one, and write them there and into the README: 50 minutes
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,bench-pages,$(with_release) CHRONOSCTL_BIN="$$(realpath "$${CARGO_TARGET_DIR:-target}")/release/chronosctl" PYTHONPATH=bench scripts/python.sh -u -m bench_pages $(CASES))

fuzz-smoke: packages ## each fuzz target for 20 seconds
	$(call timed,fuzz,scripts/fuzz.sh smoke)

fuzz: packages ## each fuzz target ten million times
	$(call timed,fuzz,scripts/fuzz.sh long)

fix: ## format, and let clippy fix what it can
	@$(ENV) cargo fmt --all; cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

clean: ## remove what was built here; RocksDB's build outside the checkout stays
	cargo clean

.PHONY: help packages build build-dist dist run cluster cluster-node secure demo for-linters for-quick-tests for-all-tests verify check test test-slow durations test-packages test-cluster test-links test-upgrade test-damage test-alerts test-ecosystem test-chart test-containers torture simulate soak oracle docs screenshots forward-soak pull-soak bench-pull bench bench-forward bench-held bench-native bench-groups bench-cluster bench-cost bench-delivery bench-backup bench-pages fuzz-smoke fuzz fix clean chaos-single
