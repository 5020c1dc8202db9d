#!/usr/bin/env bash
# Compares three nodes of ChronosDB with three nodes of Apache Kafka on this machine, one cluster after the other, in rounds.
#   bench/bench_cluster.sh               all measures
#   bench/bench_cluster.sh MEASURE...    only these measures: produce-os produce-ack latency kill pause stop idle many held copy
#   bench/bench_cluster.sh table FILE    the table of an earlier run
# ROUNDS (1), SCALE (1; 0.05 takes a few minutes), KILLS (50 of ChronosDB; of Kafka a tenth), and the settings of bench.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export RESULTS=${RESULTS:-$target/bench-cluster-results.jsonl} PYTHONDONTWRITEBYTECODE=1 ROUNDS=${ROUNDS:-1} WARM_MB=${WARM_MB:-1000}
if [ "${1:-}" = table ]; then exec python3 bench/bench_table.py "${2:-$RESULTS}"; fi
# This Python has the client libraries.
exec "${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/clients/python/bin/python" bench/bench_cluster.py "$@"
