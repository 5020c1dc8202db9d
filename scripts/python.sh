#!/usr/bin/env bash
# python.sh ARGUMENT...: runs the Python that clients.sh has prepared, with the packages of compat-tests.
#   scripts/python.sh -m pytest compat-tests/console
#   scripts/python.sh -m oracle.run --api Fetch
set -euo pipefail
python="${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/clients/python/bin/python"
[ -x "$python" ] || { echo "there is no $python; run scripts/clients.sh" >&2; exit 1; }
PYTHONPATH=$(realpath "$(dirname "$0")/../compat-tests")${PYTHONPATH:+:$PYTHONPATH} exec "$python" -B -P "$@"
