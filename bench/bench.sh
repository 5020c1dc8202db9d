#!/usr/bin/env bash
# Compares ChronosDB with Apache Kafka on this machine, one after the other, in rounds. docs/benchmarks.md explains the
# measures.
#   bench/bench.sh               all measures
#   bench/bench.sh MEASURE...    only these measures: produce-os consume small single tls produce-ack e2e schedule ids memory restart many
#   bench/bench.sh table FILE    the table of an earlier run
# ROUNDS (3), SCALE (1; 0.01 tries it out), GB (10; for memory and restart), WARM_MB (3000, of either broker), HEAP (1g, Kafka's),
# RESULTS (bench-results.jsonl beside the build), BENCH_DIR (where data goes; /tmp), SKIP_KAFKA=1 (ours alone),
# BEFORE_BIN (another chronosdb, which gets a column),
# CHRONOSDB_BIN and CHRONOSCTL_BIN (those of `make build-dist`). Needs Python 3.15, Java 25 and Maven.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export RESULTS=${RESULTS:-$target/bench-results.jsonl} PYTHONDONTWRITEBYTECODE=1
if [ "${1:-}" = table ]; then exec python3 bench/bench_table.py "${2:-$RESULTS}"; fi
exec python3 bench/bench.py "$@"
