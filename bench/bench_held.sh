#!/usr/bin/env bash
# Measures held records on this machine, and NATS JetStream and Redis for comparison.
#   bench/bench_held.sh [lateness|pending|cancels|reminders|files|schedules|limit|console|mixed|nats|keys|costs]...
# SCALE (1; 0.1 tries it out), PENDING_M (1; millions that wait), BENCH_DIR (where data goes), NATS_SERVER (its binary;
# bench_delivery.sh builds one), CHRONOSDB_BIN and CHRONOSCTL_BIN (those of `make build-dist`). Needs nats-py for NATS.
# For `reminders`: REMINDERS ("1e5 1e6 1e7"), BEFORE_BIN (another node to measure), and redis-server for Redis.
# For `costs`: COSTS ("list backlog steady cold lateness alone single redis zstd merged search topics"), BEFORE_BIN, redis-server, and
# perf or strace for system calls. `keys` runs only if it is named: KEYS_M (100; millions of keys).
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export PYTHONDONTWRITEBYTECODE=1
scripts/clients.sh python
PYTHONPATH=bench${PYTHONPATH:+:$PYTHONPATH} exec scripts/python.sh bench/bench_held.py "$@"
