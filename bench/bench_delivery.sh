#!/usr/bin/env bash
# Compares work queues of ChronosDB, Apache Kafka and NATS JetStream on this machine, with one node and with three.
#   bench/bench_delivery.sh               all measures
#   bench/bench_delivery.sh MEASURE...    only these measures: accept order retry waiting
# ROUNDS (1), SCALE (1), NODES ("1 3"), SKIP_KAFKA (also skips NATS), NATS_SERVER (its binary; by default it is built). Needs Go.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export RESULTS=${RESULTS:-$target/bench-delivery-results.jsonl} PYTHONDONTWRITEBYTECODE=1 ROUNDS=${ROUNDS:-1}
# shellcheck source=bench/go_programs.sh
source bench/go_programs.sh
exec python3 bench/bench_delivery.py "$@"
