#!/usr/bin/env bash
# lint.sh [clients]: lints the project's Python and shell scripts, and checks the types of the pytest plugin. With `clients`, lints the
# Go, Java and JavaScript code of the client suites and the script of the console. It uses the libraries that clients.sh has
# prepared. Missing tools are skipped: clients.sh prints their names.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cache="${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/clients"
PATH="$PATH:/usr/local/go/bin"

if [ "${1:-}" != clients ]; then
  ruff check --quiet .
  git ls-files | xargs -r awk 'FNR == 1 { if (/^#!.*(bash|sh)$/ || /shellcheck shell=/) print FILENAME; nextfile }' \
    | xargs shellcheck
  if [ -e "$cache/python/.done" ]; then mypy --python-executable="$cache/python/bin/python" --strict --no-error-summary --cache-dir=/dev/null pytest-chronosdb; fi
  exit
fi

if [ -e "$cache/go/.done" ]; then go -C compat-tests/suites/go vet ./...; go -C bench/workers vet ./...; go -C compat-tests/ecosystem/registry vet ./...; fi
classes=$(mktemp -d); trap 'rm -rf "$classes"' EXIT
for project in suites/java streams; do
  libraries=$cache/${project##*/}
  [ -e "$libraries/.done" ] || continue
  # `try` is excluded: it warns about consumers that are closed early and again at the end of their block.
  find "compat-tests/$project/src" -name '*.java' -print0 \
    | xargs -0 javac -Xlint:all,-try,-classfile,-path -Werror -proc:none -d "$classes" -cp "$libraries/deps/*"
done
if [ -e "$cache/node/.done" ]; then
  (cd compat-tests/suites/node && NODE_PATH=$cache/node/node_modules "$cache/node/node_modules/.bin/eslint" --max-warnings 0 .)
  script=broker/crates/console/assets/console.js
  NODE_PATH=$cache/node/node_modules "$cache/node/node_modules/.bin/eslint" --max-warnings 0 --config compat-tests/suites/node/eslint.config.js "$script"
  "$cache/node/node_modules/.bin/tsc" --allowJs --checkJs --noEmit --strict --noUncheckedIndexedAccess --target es2022 --moduleDetection force --lib es2022,dom,dom.iterable --skipLibCheck "$script"
fi
