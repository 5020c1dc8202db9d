#!/usr/bin/env bash
# Forwarding from a node to Apache Kafka, and MirrorMaker 2 doing the same from the same node.
#   bench/bench_forward.sh [lateness|speed]...
# ROUNDS (3), SCALE (1; 0.1 tries it out), BENCH_DIR (where data goes; /tmp), HEAP (1g, Kafka's and MirrorMaker's), CHRONOSDB_BIN and
# CHRONOSCTL_BIN (those of `make build-dist`), BEFORE_BIN (another chronosdb; the chronosctl beside it forwards, too).
# Needs Python 3.15, Java 25 and Maven.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
export CHRONOSDB_BIN=${CHRONOSDB_BIN:-$target/dist/chronosdb} CHRONOSCTL_BIN=${CHRONOSCTL_BIN:-$target/dist/chronosctl}
export PYTHONDONTWRITEBYTECODE=1
exec python3 bench/bench_forward.py "$@"
