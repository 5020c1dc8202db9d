# shellcheck shell=bash
# This file is sourced by make. It sets the path of RocksDB's prebuilt library.
cd "$(dirname "${BASH_SOURCE[0]}")/.." || return 1
cache="${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb"
rocksdb=$(scripts/rocksdb-prebuild.sh) || return 1
export ROCKSDB_LIB_DIR="$rocksdb" ROCKSDB_STATIC=1
# With OpenSSL's static library, `chronosctl` runs on machines without OpenSSL.
openssl=$(pkg-config --variable=libdir openssl)
if [ -f "$openssl/libssl.a" ]; then
  OPENSSL_INCLUDE_DIR=$(pkg-config --variable=includedir openssl)
  export OPENSSL_STATIC=1 OPENSSL_LIB_DIR="$openssl" OPENSSL_INCLUDE_DIR
fi
# librdkafka's configure script leaves out OAuth unless a program with -lcurl can be linked. It does not know the library of curl-sys, which ends up
# in `chronosctl`, so that it gets an empty one.
if [ ! -f "$cache/curl/libcurl.a" ]; then
  mkdir -p "$cache/curl"
  echo 'int curl_global_init(long flags) { return flags != 0; }' | gcc -c -x c -o "$cache/curl/empty.o" -
  ar rc "$cache/curl/libcurl.a" "$cache/curl/empty.o"
fi
export LIBRARY_PATH="$cache/curl${LIBRARY_PATH:+:$LIBRARY_PATH}"
# Cargo compiles each C library for each profile, mostly with the same flags. ccache does that once.
if command -v ccache > /dev/null; then export CC="${CC:-ccache gcc}" CCACHE_DIR="${CCACHE_DIR:-$cache/ccache}"; fi
# Most files of librdkafka include zlib.h. Its copy in the build folder has another path for each profile, so that ccache would miss.
zlib=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/libz-sys-"$(sed -n '/^name = "libz-sys"$/{n;s/^version = "\(.*\)"$/\1/p}' Cargo.lock)"/src/zlib)
# librdkafka ignores Cargo's profile. It compiles with debug information, and optimizes a C++ library that nothing links.
export CFLAGS="${CFLAGS:--g0 -I${zlib[0]}}" CXXFLAGS="${CXXFLAGS:--g0 -O0}"
# Debian's libclang1 has no headers of clang. bindgen can use those of gcc.
export BINDGEN_EXTRA_CLANG_ARGS="${BINDGEN_EXTRA_CLANG_ARGS:--I$(gcc -print-file-name=include)}"
export PATH="$cache/tools/bin:$PATH"
