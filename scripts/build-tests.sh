#!/usr/bin/env bash
# Builds the debug programs, all tests, and the example that a test runs. pytest finds the Rust tests by cargo's messages, which this script stores.
set -euo pipefail
# shellcheck source=scripts/env.sh
source "$(dirname "${BASH_SOURCE[0]}")/env.sh"
messages=${CARGO_TARGET_DIR:-target}/debug/tests.json
built=$(cargo build --workspace --locked --bins --tests --example client_guide --message-format=json-render-diagnostics)
# Tests may be running, so the file appears whole.
echo "$built" > "$messages.$$"
mv "$messages.$$" "$messages"
