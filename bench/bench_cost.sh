#!/usr/bin/env bash
# Measures what replication costs: three nodes beside one, beside three of Apache Kafka, and beside the floor (kafka-compat/examples/floor.rs).
#   bench/bench_cost.sh               all measures
#   bench/bench_cost.sh MEASURE...    only these measures: single small large idle synced round link
#   bench/bench_cost.sh table FILE    the table of an earlier run
# The settings are those of bench.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export FLOOR_BIN=${FLOOR_BIN:-$target/release/examples/floor} RESULTS=${RESULTS:-$target/bench-cost-results.jsonl} PYTHONDONTWRITEBYTECODE=1
if [ "${1:-}" = table ]; then exec python3 bench/bench_table.py "${2:-$RESULTS}"; fi
scripts/clients.sh python
PYTHONPATH=bench${PYTHONPATH:+:$PYTHONPATH} exec scripts/python.sh bench/bench_cost.py "$@"
