#!/usr/bin/env bash
# Runs the crash and fault tests of `make test` with long rounds and the release binary. Prints counts and seeds.
#   SEED   the first seed (default: from the clock, printed)
set -euo pipefail
export CHRONOS_SEED=${SEED:-$(date +%s)}
export CHRONOSDB_BIN="$PWD/${CARGO_TARGET_DIR:-target}/release/chronosdb"
[ -n "${CARGO_TARGET_DIR:-}" ] && export CHRONOSDB_BIN="$CARGO_TARGET_DIR/release/chronosdb"
echo "seed $CHRONOS_SEED"
soak() { cargo-nextest nextest run --locked --profile long --package compat-tests --no-capture "$@"; }
pytest() { scripts/python.sh -m pytest --capture=no --timeout=7200 -m '' "$@"; }
CHRONOS_HELD_RECORDS=10000 CHRONOS_HELD_SECONDS=20 soak held_crash::
CHRONOS_HELD_RECORDS=2800000 CHRONOS_HELD_SECONDS=140 soak held_crash::
CHRONOS_STOPPED_SECONDS=300 soak held_topics::
CHRONOS_ROUNDS=100 soak produce_crash::
CHRONOS_METADATA_ROUNDS=100 soak metadata_crash::
CHRONOS_DEDUP_ROUNDS=100 soak dedup_crash::
CHRONOS_REPLAY_ROUNDS=34 soak replay_jobs::
CHRONOS_REBALANCE_SECONDS=180 soak rebalance::
for _ in $(seq 10); do
  soak disk_full:: sync_failure::
  CHRONOS_SEED=$RANDOM pytest compat-tests/crashes/test_full_disk.py
done
CHRONOS_FULL_DISK_ROUNDS=256 pytest compat-tests/crashes/test_full_disk.py
PROPTEST_CASES=20000 CHRONOS_EQUAL_TIMERS=2000000 cargo-nextest nextest run --locked --profile long --package storage --package kafka-compat --package recurrence --package scheduler --package 'broker*'
pytest compat-tests/crashes/test_power_loss.py
pytest compat-tests/crashes/test_disk_faults.py
pytest compat-tests/limits/test_malformed.py
pytest compat-tests/limits/test_connections.py
CHRONOS_FIRE_KILLS=400 pytest compat-tests/held_records/test_fire_kill.py
pytest compat-tests/held_records/test_copies.py
CHRONOS_STREAMS_ROUNDS=10 pytest compat-tests/streams -k 'not three_nodes'
CHRONOS_CHAOS_ROUNDS=100 pytest compat-tests/crashes/test_kills.py
