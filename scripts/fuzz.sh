#!/usr/bin/env bash
# Runs the fuzz targets with libFuzzer, guided by coverage, on the pinned toolchain. `make test` runs them only briefly,
# without libFuzzer.
#   scripts/fuzz.sh smoke           each target for SECONDS_EACH (20), from its seeds
#   scripts/fuzz.sh long            each target for RUNS executions (10000000)
#   scripts/fuzz.sh TARGET [ARG...] one, with libFuzzer's own options
# Findings are written to fuzz/artifacts. After a fix, put the finding into fuzz/seeds/TARGET, so that it becomes a
# test.
set -euo pipefail
cd "$(dirname "$0")/.."
# The slowest targets come first, so that all cores finish at about the same time.
targets=(timer_files derived_files recovery repeat batch request deliver_at frame)
host=$(rustc -vV | sed -n 's/^host: //p')
out=${CARGO_TARGET_DIR:-$PWD/target}/fuzz
build() {
  # With --target, RUSTFLAGS does not apply to build scripts. env.sh turns off the optimization of C++, but libFuzzer needs it.
  CXXFLAGS="${CXXFLAGS:-} -O2" RUSTC_WRAPPER=$PWD/fuzz/rustc.sh RUSTFLAGS="--cfg fuzzing -Ccodegen-units=1" \
    cargo build --quiet --release --locked --manifest-path fuzz/Cargo.toml --target "$host" --target-dir "$out"
}
run() { # run TARGET ARG...
  local target=$1 summary; shift
  mkdir -p "$out/corpus/$target" fuzz/artifacts "fuzz/seeds/$target"
  if ! summary=$("$out/$host/release/$target" -artifact_prefix=fuzz/artifacts/"$target"- -rss_limit_mb=2048 -timeout=10 \
      -max_len=4096 -entropic=0 -print_final_stats=1 "$@" "$out/corpus/$target" "fuzz/seeds/$target" 2>&1); then
    tail -40 <<< "$summary"
    echo "$target: a finding, see fuzz/artifacts" >&2
    return 1
  fi
  awk -v target="$target" '/number_of_executed_units/ { n = $2 } /average_exec_per_sec/ { s = $2 } /cov: / { c = $4 }
    END { print target ": " n " executions, " s "/s, " c " edges, no finding" }' <<< "$summary"
}
run_all() { # run_all ARG...: one target on each core
  printf '%s\n' "${targets[@]}" | xargs -P "$(nproc)" -I '{}' scripts/fuzz.sh '{}' "$@"
}
build
case ${1:?smoke, long or a target} in
  smoke) run_all -max_total_time="${SECONDS_EACH:-20}" ;;
  long) run_all -runs="${RUNS:-10000000}" ;;
  *) run "$@" ;;
esac
