#!/usr/bin/env bash
# dist.sh [archive|debian|image]...: packs the programs into files that run without a compiler; without arguments, all of them.
#   archive   chronosdb-VERSION-linux-ARCH.tar.gz
#   symbols   chronosdb-VERSION-linux-ARCH-symbols.tar.gz: debug symbols for all of these, to be unpacked in /usr/lib/debug
#   debian    chronosdb_VERSION_ARCH.deb
#   image     chronosdb-VERSION-image-ARCH.tar for `docker load` and `podman load`
#
#   BINARIES  the folder with chronosdb and chronosctl (default: those of `make build-dist`)
#   DIST      where the files go (default: dist)
#   VERSION   default: that of the programs
set -euo pipefail
# Relative paths begin in the folder of the caller.
[ -z "${BINARIES:-}" ] || BINARIES=$(realpath "$BINARIES")
[ -z "${DIST:-}" ] || DIST=$(realpath -m "$DIST")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
binaries=${BINARIES:-${CARGO_TARGET_DIR:-target}/dist}
dist=$(realpath -m "${DIST:-dist}")
version=${VERSION:-$("$binaries/chronosdb" --version | cut -d' ' -f2)}
machine=$(uname -m)
name=chronosdb-$version-linux-$machine
# All files get the time of the commit, so that the same commit gives the same files.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2> /dev/null || date +%s)
export SOURCE_DATE_EPOCH
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
tree=$work/$name

# Fills $tree with everything that an installation has, below a prefix such as /usr/local.
prepare() {
  local program
  mkdir -p "$tree"/{bin,lib/systemd/system,lib/sysusers.d,share/doc/chronosdb,share/man/man1}
  for program in chronosdb chronosctl; do
    strip -o "$tree/bin/$program" "$binaries/$program"
    "$binaries/$program" man "$tree/share/man/man1"
    completions "$program" bash bash-completion/completions "$program"
    completions "$program" zsh zsh/vendor-completions "_$program"
    completions "$program" fish fish/vendor_completions.d "$program.fish"
  done
  cp deploy/chronosdb.service "$tree/lib/systemd/system"
  cp deploy/debian/chronosdb.sysusers "$tree/lib/sysusers.d/chronosdb.conf"
  cp LICENSE deploy/chronos.toml deploy/INSTALL.md "$tree/share/doc/chronosdb"
  scripts/third_party_licenses.py > "$tree/share/doc/chronosdb/third-party-licenses.txt"
}

completions() { # completions PROGRAM SHELL FOLDER FILE
  mkdir -p "$tree/share/$3"
  "$binaries/$1" completions "$2" > "$tree/share/$3/$4"
}

pack() { # pack FOLDER FILE: an archive of the file or folder, always with the same bytes
  tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner --mode=u+rw,go+r-w,a+X --mtime="@$SOURCE_DATE_EPOCH" -c "$2" | gzip -n
}

archive() {
  rm -f "$dist"/chronosdb-*-linux-"$machine".tar.gz
  pack "$work" "$name" > "$dist/$name.tar.gz"
}

symbols() {
  local program id
  rm -f "$dist"/chronosdb-*-symbols.tar.gz
  for program in chronosdb chronosctl; do
    id=$(readelf -n "$binaries/$program" | sed -n 's/.*Build ID: //p')
    # Debuggers, profilers and panics find the file by this path.
    mkdir -p "$work/symbols/.build-id/${id:0:2}"
    objcopy --only-keep-debug "$binaries/$program" "$work/symbols/.build-id/${id:0:2}/${id:2}.debug"
  done
  pack "$work/symbols" .build-id > "$dist/$name-symbols.tar.gz"
}

debian() {
  local source=$work/source release
  # '~' sorts a version such as 1.0.0-rc.1 before 1.0.0.
  release=$(tr - '~' <<< "$version")
  rm -f "$dist"/chronosdb_*.deb
  # apt does not replace a package by one of the same version. So a build between releases has the time of its commit, too.
  git describe --exact-match --match 'v*' > /dev/null 2>&1 || release+="~$(date -ud "@$SOURCE_DATE_EPOCH" +%Y%m%d.%H%M)"
  mkdir "$source"
  cp -r "$tree/bin" "$tree/share" deploy/chronos.toml deploy/debian "$source"
  # The package has these files at other places.
  rm -r "$source"/share/doc/chronosdb/{LICENSE,INSTALL.md,chronos.toml}
  sed 's|/usr/local/bin/|/usr/bin/|; /^# A systemd unit/d' deploy/chronosdb.service > "$source/debian/chronosdb.service"
  cat > "$source/debian/changelog" << END
chronosdb ($release) stable; urgency=medium

  * The changes are in CHANGELOG.md of the source.

 -- The ChronosDB maintainers <maintainers@chronosdb.invalid>  $(date -uRd "@$SOURCE_DATE_EPOCH")
END
  (cd "$source" && dpkg-buildpackage --build=binary --no-sign --no-check-builddeps > "$work/log" 2>&1) || { cat "$work/log" >&2; exit 1; }
  cp "$work"/chronosdb_*.deb "$dist"
}

image() {
  local root=$work/image library
  rm -f "$dist"/chronosdb-*-image-*.tar
  mkdir -p "$root"/{etc,usr/share/doc,var/lib/chronosdb}
  mkdir -m 1777 "$root/tmp"
  cp -r "$tree/bin" "$root/usr"
  cp -r "$tree/share/doc/chronosdb" "$root/usr/share/doc"
  echo 'chronos:x:10001:10001::/var/lib/chronosdb:/usr/sbin/nologin' > "$root/etc/passwd"
  echo 'chronos:x:10001:' > "$root/etc/group"
  # Testcontainers starts a container with `sh -c`, waits with `sleep`, and runs a script for /bin/bash.
  install /bin/bash /bin/sleep deploy/image/entrypoint "$root/usr/bin"
  install -D deploy/image/kafka-run "$root/etc/kafka/docker/run"
  ln -s bash "$root/usr/bin/sh"
  ln -s usr/bin "$root/bin"
  # The programs need only libc and libgcc. Bash also needs libtinfo. The loader of the image finds them only in the system's folder.
  LD_LIBRARY_PATH=/lib/$machine-linux-gnu ldd "$tree"/bin/* /bin/bash /bin/sleep | grep -o '/[^ ]*\.so[^ ]*' | sort -u | while read -r library; do
    install -D "$(realpath "$library")" "$root$library"
  done
  # Token issuers and the targets of forward jobs have certificates of public authorities. Those that this machine has added stay out.
  mkdir -p "$root/etc/ssl/certs"
  awk 1 /usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
  # Their licenses must be in the image, too. Debian has them here.
  for library in libc6 libgcc-s1 ca-certificates bash libtinfo6 coreutils; do
    install -D -m 644 "/usr/share/doc/$library/copyright" -t "$root/usr/share/doc/$library" || true
  done
  scripts/container_image.py "$root" "$version" "$dist/chronosdb-$version-image-$machine.tar"
}

(( $# )) || set -- archive symbols debian image
mkdir -p "$dist"
prepare
for artifact in "$@"; do "$artifact"; done
(cd "$dist" && sha256sum -- chronosdb[-_]* > SHA256SUMS && du -h -- *)
