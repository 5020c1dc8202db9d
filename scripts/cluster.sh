#!/usr/bin/env bash
# cluster.sh N...: starts these nodes of a cluster of three, on 127.0.0.1 to 127.0.0.3, with data under ./data-1 to ./data-3. Ctrl-C stops them.
set -euo pipefail
(($#)) || { echo "cluster.sh: name the node: make cluster-node N=2" >&2; exit 2; }
for n in "$@"; do
  [[ $n =~ ^[123]$ ]] || { echo "cluster.sh: there is no node '$n'; the nodes are 1, 2 and 3" >&2; exit 2; }
done
pids=()
stop() { kill "${pids[@]}" 2> /dev/null || true; }
trap stop INT TERM
for n in "$@"; do
  "${CARGO_TARGET_DIR:-target}/release/chronosdb" --data-dir "./data-$n" --listen "127.0.0.$n:9092" --http-listen "127.0.0.$n:9644" \
    --grpc-listen "127.0.0.$n:9095" --set "node.id=$n" --set "cluster.listen=127.0.0.$n:9093" \
    --set cluster.seeds=127.0.0.1:9093,127.0.0.2:9093,127.0.0.3:9093 &
  pids+=($!)
done
# A signal ends the first wait before the nodes have stopped.
wait || true
wait
