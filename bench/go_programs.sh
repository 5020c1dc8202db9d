# shellcheck shell=bash
# Builds the Go clients of the benchmarks and, unless NATS_SERVER names one, the server of NATS. The scripts that compare with NATS source this file.
programs=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export WORKERS_BIN=$programs/bench-workers NATS_TIMERS_BIN=$programs/bench-nats-timers
PATH="$PATH:/usr/local/go/bin"
go build -C bench/workers -o "$WORKERS_BIN" .
go build -C bench/workers -o "$NATS_TIMERS_BIN" ./timers
if [ -z "${NATS_SERVER:-}" ]; then
  GOBIN=$programs go install github.com/nats-io/nats-server/v2@v2.15.3
  export NATS_SERVER=$programs/nats-server
fi
