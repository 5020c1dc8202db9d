#!/usr/bin/env bash
# released.sh [COMMIT]: prints the folder that has `chronosdb` and `chronosctl` of a released commit, by default of the
# last one. If they are not in the cache, it builds them from git first. Tests of upgrades run them beside this build.
set -euo pipefail
cd "$(dirname "$0")/.."
LAST_RELEASE=cecd21e0
commit=$(git rev-parse --quiet --verify "${1:-$LAST_RELEASE}^{commit}") || {
  echo "git does not know the commit ${1:-$LAST_RELEASE}; in a shallow clone, run: git fetch --unshallow" >&2
  exit 1
}
releases="${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/released"
out="$releases/$commit"
mkdir -p "$releases"
exec 9> "$releases/.lock"; flock 9                  # two checkouts at once build it once
if [ ! -d "$out" ]; then
  echo "building release ${commit:0:7} once (about 30 minutes on 2 cores) into $out" >&2
  work=$(mktemp -d "$releases/build.XXXXXX"); trap 'rm -rf "$work"' EXIT
  git clone --quiet --shared --no-checkout . "$work/source"
  git -C "$work/source" checkout --quiet --detach "$commit"
  # Releases share a build folder, so that the next one does not compile the same libraries again.
  CARGO_TARGET_DIR="$releases/target" CARGO_PROFILE_RELEASE_LTO=false make --no-print-directory -C "$work/source" build >&2
  install -D -t "$work/bin" "$releases/target/release/chronosdb" "$releases/target/release/chronosctl"
  mv "$work/bin" "$out"                             # appears whole or not at all
fi
echo "$out"
