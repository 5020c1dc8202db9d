#!/usr/bin/env bash
# Measures held records on this machine, and NATS JetStream and Redis for comparison.
#   bench/bench_held.sh [lateness|accept|pending|cancels|reminders|memory|files|schedules|limit|console|mixed|nats|keys|costs]...
# ROUNDS (1), SCALE (1; 0.1 tries it out), PENDING_M (1; millions that are held), BENCH_DIR (where data goes),
# CHRONOSDB_BIN and CHRONOSCTL_BIN (those of `make build-dist`). NATS needs Go; NATS_SERVER names another server than the one that is built.
# For `reminders` and `memory`: REMINDERS ("1e5 1e6 1e7"), BEFORE_BIN (another node to measure), and redis-server for Redis.
# For `costs`: COSTS ("list backlog steady cold lateness alone single redis zstd merged search topics"), BEFORE_BIN, redis-server, and
# perf or strace for system calls. `keys` runs only if it is named: KEYS_M (100; millions of keys).
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export PYTHONDONTWRITEBYTECODE=1
scripts/clients.sh python
# shellcheck source=bench/go_programs.sh
if PATH="$PATH:/usr/local/go/bin" command -v go > /dev/null; then source bench/go_programs.sh; fi
PYTHONPATH=bench${PYTHONPATH:+:$PYTHONPATH} exec scripts/python.sh bench/bench_held.py "$@"
