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
WORKERS ?= $(shell nproc)
timed = @$(ENV) scripts/timed.sh '$(1)' $(2)
# Runs a command with the release build as the node under test.
with_release = env CHRONOSDB_BIN="$$(realpath "$${CARGO_TARGET_DIR:-target}")/release/chronosdb"
# The long targets print what their tests have counted. Both commands fail if they select no test.
long_pytest = scripts/python.sh -m pytest --capture=no --timeout=7200 -m ''
long_nextest = cargo-nextest nextest run --locked --workspace --profile long --no-capture
test_links = $(call timed,links and disks,$(with_release) scripts/python.sh -m cluster.links_and_disks $(foreach case,$(CASES),'$(case)'))
test_upgrade = $(call timed,upgrade,$(with_release) $(long_pytest) compat-tests/cluster/test_upgrade.py)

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

verify: packages ## format, linters, documentation, layering; changes nothing
	@scripts/packages.sh tools
	$(call timed,format,cargo fmt --all --check)
	$(call timed,clippy,cargo clippy --workspace --all-targets --locked -- -D warnings)
	$(call timed,documentation,env RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked --quiet)
	$(call timed,layering,cargo-deny --offline check bans licenses sources)
	$(call timed,circles of imports,scripts/import_circles.py)
	$(call timed,linters of scripts,scripts/lint.sh)
	$(call timed,messages in the manual,python3 -B scripts/check_messages.py)

check: packages ## BASE=COMMIT: linters and unit tests for what has changed, and quick black-box tests without Java or containers
	@scripts/packages.sh tools
	@$(ENV) scripts/clients.sh python
	$(call timed,check,env WORKERS=$(WORKERS) scripts/check.sh $(BASE))

test: verify ## everything that must hold: verify, unit, property, black-box, client and fault tests
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,linters of client suites,scripts/lint.sh clients)
	$(call timed,build of tests,cargo build --workspace --all-targets --locked)
	$(call timed,unit and property tests,cargo-nextest nextest run --locked --workspace -E 'not package(compat-tests)')
	$(call timed,black-box tests in Rust,cargo-nextest nextest run --locked --workspace -E 'package(compat-tests)')
	$(call timed,black-box tests in Python,scripts/python.sh -m pytest compat-tests -m 'not long and not alone' --numprocesses=$(WORKERS) --maxschedchunk=1 --verbose --durations=10)
	$(call timed,black-box tests that need the whole machine,scripts/python.sh -m pytest compat-tests -m 'not long and alone' --verbose --durations=3)

simulate: ## SEEDS=N LOG=memory|stored: histories of simulated clusters: steps, faults of each kind, invariants checked, violations
	$(call timed,simulate,cargo run --config profile.dev.package.storage.opt-level=2 --locked --quiet --package replication --example simulate -- log=$(LOG) seeds=$(SEEDS))

soak: build ## the same fault tests with long rounds (an hour or so)
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,soak,scripts/soak.sh)

test-cluster: build ## KILLS=100: nodes of a cluster are killed, paused and cut off under load: acked records lost, doubled or early = 0; then test-links, test-upgrade, all clients and tools
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,test-cluster,$(with_release) CHRONOS_CLUSTER_KILLS=$(KILLS) $(long_nextest) --test cluster three_nodes::)
	$(call timed,faults of a cluster,$(with_release) $(long_pytest) compat-tests/cluster/test_faults.py compat-tests/held_records/test_many.py compat-tests/torture)
	$(test_links)
	@$(ENV) scripts/released.sh > /dev/null
	$(test_upgrade)
	$(call timed,clients of a cluster,$(with_release) $(long_pytest) -k three_nodes compat-tests/suites compat-tests/tools compat-tests/streams)

test-links: build ## CASES=...: three nodes on slow links, with slow disks and behind a firewall: times to create a topic and to fail over, and what health says
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(test_links)

test-upgrade: build ## three nodes of the last release are upgraded under load, one goes back and forth, and the upgrade is finished: errors at clients = 0
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	@$(ENV) scripts/released.sh > /dev/null
	$(test_upgrade)

test-damage: build ## CASES=...: each file of one node is damaged in each way, while it runs and after stops, kills and power losses: cells failed = 0
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,test-damage,$(with_release) $(long_pytest) compat-tests/damage compat-tests/backups --numprocesses=$$((2 * $(WORKERS))) --maxschedchunk=1 --verbose $(if $(CASES),-k '$(CASES)'))

test-alerts: build ## CASES=...: real faults make each alert fire in Prometheus, and its advice ends it: alert, fault, seconds; needs root
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,test-alerts,$(with_release) $(long_pytest) compat-tests/alerts --numprocesses=3 --maxschedchunk=1 --verbose $(if $(CASES),-k '$(CASES)'))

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

torture: build ## SEED=N MINUTES=10: all features at once on three to five nodes under random faults; then each replica leads: anomalies = 0
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,torture,$(with_release) scripts/python.sh -m torture.run --minutes $(MINUTES) --logs "$${CARGO_TARGET_DIR:-target}" $(if $(SEED),--seed $(SEED)))

forward-soak: build ## a million held records forwarded to Apache Kafka, while it and the node are killed ten times each; then three nodes as the source
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,forward-soak,$(with_release) CHRONOS_FORWARD_RECORDS=1000000 CHRONOS_FORWARD_NODE_KILLS=10 CHRONOS_FORWARD_ROUNDS=10 $(long_nextest) --test features forward_held::)
	$(call timed,forward-soak of a cluster,$(with_release) CHRONOS_FORWARD_ROUNDS=10 $(long_pytest) compat-tests/forwarding)

pull-soak: build ## 200,000 reminders and cancels in transactions of Apache Kafka, while it, the worker and three nodes are killed ten times each
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,pull-soak,$(with_release) $(long_pytest) compat-tests/pulling)

bench-pull: build ## pulling from Apache Kafka, and MirrorMaker 2 beside it: rate, CPU, and the time until a cancel has acted
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,bench-pull,$(with_release) CHRONOSCTL_BIN="$${CARGO_TARGET_DIR:-target}/release/chronosctl" PYTHONPATH=bench scripts/python.sh -u -m bench_pull)

bench-forward: build-dist ## forwarding to Apache Kafka, and MirrorMaker 2 beside it: lateness, rate, CPU
	@scripts/packages.sh tests
	$(call timed,bench-forward,bench/bench_forward.sh)

chaos-single: build ## kill -9 of the broker under groups, transactions, a copier, zombies and late requests: anomalies = 0
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
	$(call timed,chaos-single,$(with_release) CHRONOS_CHAOS_ROUNDS=60 $(long_pytest) compat-tests/crashes/test_kills.py)

oracle: packages ## the same requests to Apache Kafka 4.3.1 and to us: cases, agreed, listed differences, unlisted
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh python
	$(call timed,build,cargo build --locked --package broker)
	$(call timed,oracle,env CHRONOSDB_BIN="$${CARGO_TARGET_DIR:-target}/debug/chronosdb" scripts/python.sh -m oracle.run)

docs: packages ## make the reference pages of docs/ anew from what they describe
	$(call timed,build,cargo build --locked --package broker --package admin)
	@$(ENV) for program in chronosdb chronosctl; do "$${CARGO_TARGET_DIR:-target}/debug/$$program" docs docs/reference; done

screenshots: build ## a picture of each page of the console with made-up data, light, dark and narrow, in target/screenshots
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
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

bench-cluster: build-dist ## three nodes of ours and of Apache Kafka 4.3.1 in turn: rates, CPU, and how long they are away after faults
	@scripts/packages.sh tests
	@$(ENV) scripts/clients.sh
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
	$(call timed,bench-backup,$(with_release) scripts/python.sh -u bench/bench_backup.py $(CASES))

fuzz-smoke: packages ## each fuzz target for 20 seconds
	$(call timed,fuzz,scripts/fuzz.sh smoke)

fuzz: packages ## each fuzz target ten million times
	$(call timed,fuzz,scripts/fuzz.sh long)

fix: ## format, and let clippy fix what it can
	@$(ENV) cargo fmt --all; cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

clean: ## remove what was built here; RocksDB's build outside the checkout stays
	cargo clean

.PHONY: help packages build build-dist dist run cluster cluster-node secure demo verify check test test-cluster test-links test-upgrade test-damage test-alerts test-ecosystem test-chart test-containers torture simulate soak oracle docs screenshots forward-soak pull-soak bench-pull bench bench-forward bench-held bench-native bench-groups bench-cluster bench-cost bench-delivery bench-backup fuzz-smoke fuzz fix clean chaos-single
