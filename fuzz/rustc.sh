#!/usr/bin/env bash
# rustc, as `scripts/fuzz.sh` has cargo call it: a counter at each edge of what is fuzzed, and comparisons told to the fuzzer where clients'
# bytes are parsed (what cargo-fuzz passes, for all crates). Elsewhere they would take more time than the rest.
set -euo pipefail
crate=$(grep -oP -- ' --crate-name \K\w+' <<< " $*" || true)
case $crate in
  croner | fuzz_targets | kafka_compat | kafka_protocol | recurrence | scheduler | storage)
    set -- "$@" -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
      -Cllvm-args=-sanitizer-coverage-pc-table ;;&
  kafka_compat | kafka_protocol) set -- "$@" -Cllvm-args=-sanitizer-coverage-trace-compares ;;
esac
exec "$@"
