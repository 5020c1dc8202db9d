#!/usr/bin/env bash
# check.sh [COMMIT]: runs the linters and unit tests for what differs from COMMIT, and the shortest black-box tests. `make check` calls it.
# By default, COMMIT is where the branch left its upstream, or HEAD. If nothing differs, everything counts as changed.
set -euo pipefail
cd "$(dirname "$0")/.."
base=${1:-$(git merge-base HEAD '@{upstream}' 2> /dev/null || echo HEAD)}
changed=$(git diff --name-only --no-renames "$base" -- && git ls-files --others --exclude-standard)
[ -n "$changed" ] || changed=$(git ls-files)

has_changed() { grep -qE "$1" <<< "$changed"; } # has_changed PATTERN
timed() { scripts/timed.sh "$@"; }

# Prints a filter of nextest for the unit tests of the changed crates, and of the crates that use them. Prints nothing if no crate has changed.
unit_tests() {
  local manifest filter=''
  if has_changed '^(Cargo\.(toml|lock)|rust-toolchain.*)$'; then echo 'not package(compat-tests)'; return; fi
  while read -r manifest; do
    # A change in broker/crates or admin/crates also counts for the crate above, which uses those crates anyway.
    if has_changed "^${manifest%Cargo.toml}"; then filter+=" | rdeps(=$(sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$manifest"))"; fi
  done < <(git ls-files '*/Cargo.toml' ':!fuzz/Cargo.toml' ':!compat-tests')
  if [ -n "$filter" ]; then echo "(${filter# | }) & not package(compat-tests)"; fi
}

if has_changed '\.(rs|proto|toml)$|^Cargo\.lock$'; then
  timed format cargo fmt --all --check
  timed clippy cargo clippy --workspace --all-targets --locked -- -D warnings
  timed 'circles of imports' scripts/import_circles.py
fi
if has_changed '(^|/)(Cargo\.(toml|lock)|deny\.toml)$'; then timed layering cargo-deny --offline check bans licenses sources; fi
if has_changed '\.(py|sh)$|^(ruff\.toml|\.ci/)'; then timed 'linters of scripts' scripts/lint.sh; fi
if has_changed '\.(rs|md)$'; then timed 'messages in the manual' python3 -B scripts/check_messages.py; fi

timed 'build of tests' scripts/build-tests.sh
filter=$(unit_tests)
if [ -n "$filter" ]; then
  timed 'unit and property tests' cargo-nextest nextest run --locked --workspace --tests -E "$filter"
else
  echo '== no unit tests: no crate has changed' >&2
fi
timed 'shortest black-box tests' scripts/python.sh -m runner.run test ${WORKERS:+--workers "$WORKERS"} -- --faster-than=2 --quiet --quiet
