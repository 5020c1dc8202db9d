#!/usr/bin/env bash
# Builds librocksdb.a once, as a unity build of the sources that `cargo fetch` brings, and prints the folder it is in.
#
# Why: the stock build of librocksdb-sys compiles 343 C++ files (about 14 minutes on two cores); the part that the node uses
# takes about 3 in a few large units. The result lives outside the checkout and is keyed by crate version and compiler flags, so every
# checkout of this project shares it. Plain `cargo build` works without it, only slower.
#
#   ROCKSDB_CACHE   where to keep builds (default: ${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/rocksdb)
#   ROCKSDB_JOBS    compilers to run at once (default: the number of cores, at most 4; each takes up to 3.5 GB)
set -euo pipefail
cd "$(dirname "$0")/.."

cargo fetch --locked --quiet >&2
version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = "\(.*\)"$/\1/p}' Cargo.lock)
sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/librocksdb-sys-"$version")
src=${sources[0]}

flags="-std=c++20 -ffunction-sections -fdata-sections -fPIC -m64 -w -DNDEBUG=1 -DHAVE_ALIGNED_NEW
 -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT
 -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT -include cstdint -msse4.2 -mpclmul"
flags=${flags//$'\n'/}
# The -m flags are those of x86. Other processors get RocksDB's portable code.
[[ $(g++ -dumpmachine) == x86_64-* ]] || flags=$(sed -E 's/ -m[^ ]+//g' <<< "$flags")
# The node calls nothing in these files, and the linker drops the functions that refer to them. If it misses a symbol, shorten this list.
unused='^(tools/|test_util/transaction|table/sst_file_dumper|db/(experimental|repair)'
unused+='|utilities/(agg_merge|backup|blob_db|cache_dump|cassandra|checkpoint|copy_engine|env_mirror|fault_injection|option_change|secondary_index'
unused+='|simulator_cache|sorted_run|persistent_cache/(block|volatile)|transactions/[^s])|util/build_version)'
# These files run for each key, and get -O2. The others get -O1, which compiles faster.
hot='^(cache/|memory/|memtable/|util/|table/(block_based/|[a-z_]*\.cc)|db/(compaction/compaction_iterator|db_iter|dbformat|memtable|table_cache|version_set|write_))'
key=$(printf '%s\n' "$version" "$flags" "$unused" "$hot" "$(g++ --version | head -n 1)" | sha256sum | cut -c1-16)
out="${ROCKSDB_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/rocksdb}/$version-$key"
# The linker searches this folder first. It finds only a static C++ library here, so the binaries run without libstdc++.so.
# That library calls arc4random, which glibc has from 2.36 on. With the function below, the binaries run with glibc 2.34.
add_libstdcxx() {
  local work library; [ ! -e "$out/libstdc++.a" ] || return 0
  library=$(g++ -print-file-name=libstdc++.a)
  if [ ! -f "$library" ]; then                      # some distributions have it in a package of its own
    echo "there is no static C++ library, so the binaries will need libstdc++.so" >&2; return 0
  fi
  work=$(mktemp -d "$out/c++.XXXXXX")
  cp "$library" "$work/libstdc++.a"
  gcc -x c -O2 -fPIC -c -o "$work/arc4random.o" - << 'END'
#include <stdlib.h>
#include <sys/random.h>
unsigned arc4random(void) {
  unsigned number;
  if (getrandom(&number, sizeof number, 0) != sizeof number) abort();
  return number;
}
END
  ar r "$work/libstdc++.a" "$work/arc4random.o"
  mv "$work/libstdc++.a" "$out/libstdc++.a"; rm -r "$work"
}
if [ -f "$out/librocksdb.a" ]; then add_libstdcxx; echo "$out"; exit 0; fi

mkdir -p "$out"
exec 9> "$out/.lock"; flock 9                       # two checkouts at once build it once
if [ -f "$out/librocksdb.a" ]; then add_libstdcxx; echo "$out"; exit 0; fi
cores=$(nproc); jobs=${ROCKSDB_JOBS:-$(( cores < 4 ? cores : 4 ))}
work=$(mktemp -d "$out/build.XXXXXX"); trap 'rm -rf "$work"' EXIT
echo "building RocksDB $version once (3 to 6 minutes on 2 cores) into $out" >&2
started=$SECONDS
grep -vE "$unused" "$src/rocksdb_lib_sources.txt" | sed "s|.*|& $src/rocksdb/&|" > "$work/list"
grep -E "$hot" "$work/list" | split -n "r/$(( (jobs + 1) / 2 ))" - "$work/part.O2."
grep -vE "$hot" "$work/list" | split -n "r/$(( (jobs + 1) / 2 ))" - "$work/part.O1."
for part in "$work"/part.*; do sed 's|[^ ]* \(.*\)|#include "\1"|' "$part" > "$part.cc"; done
echo "#include \"$src/build_version.cc\"" > "$work/part.O1.version.cc"
# The compilers are silent. This loop ends when the script closes its pipe.
exec 8> >(while read -r -t 30; (( $? > 128 )); do echo "still building RocksDB: $(( SECONDS - started )) s" >&2; done)
# shellcheck disable=SC2016 # the inner shell expands its arguments
printf '%s\0' "$work"/part.*.cc | FLAGS=$flags SRC=$src xargs -0 -n 1 -P "$jobs" sh -c '
  level=${1##*/part.}
  g++ $FLAGS "-${level%%.*}" -I "$SRC/rocksdb/include" -I "$SRC/rocksdb" -I "$SRC" -c "$1" -o "$1.o"' -
exec 8>&-
ar crs "$work/librocksdb.a" "$work"/*.o
mv "$work/librocksdb.a" "$out/librocksdb.a"         # appears whole or not at all
add_libstdcxx
echo "built RocksDB in $(( SECONDS - started )) s" >&2
echo "$out"
