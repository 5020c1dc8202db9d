#!/usr/bin/env bash
# clients.sh [python | debian | ecosystem [CASE ...]]: prepares the client suites outside of the checkout: a Python environment, Apache Kafka, the Java
# classes and jars for the clients, Kafka Streams and Spring, the Go program, Node's modules, buf, Kafka Connect with
# Debezium, and monitoring tools. Each is stored under a hash of its sources. If a tool is missing, its name is printed:
# tests that need it are skipped, or fail in CI.
# With `python`, it prepares only the Python environment, as `make test` needs.
# With `debian`, it prepares the system that `make test-packages` boots.
# With `ecosystem`, it prepares what these cases of `make test-ecosystem` need, or all cases. A missing tool is an error.
set -euo pipefail
cd "$(dirname "$0")/.."
cache="${XDG_CACHE_HOME:-$HOME/.cache}/chronosdb/clients"
suites=$PWD/compat-tests/suites
streams=$PWD/compat-tests/streams
exporters=$PWD/compat-tests/exporters
outbox=$PWD/compat-tests/outbox
ecosystem=$PWD/compat-tests/ecosystem
# The archive of Go's own site is unpacked here.
PATH="$PATH:/usr/local/go/bin"
missing=()

python_of() { # python_of REQUIREMENTS MADE
  python3 -m venv "$2"
  "$2/bin/pip" install -q --disable-pip-version-check -r "$1"
}
make_python() { python_of "$suites/python/requirements.txt" "$1"; }
make_exporters() { python_of "$exporters/requirements.txt" "$1"; }
jars() { mvn -q -B -f "$1/pom.xml" -DoutputDirectory="$2/deps" dependency:copy-dependencies; } # jars PROJECT MADE
jars_and_classes() { # jars_and_classes PROJECT MADE
  jars "$1" "$2"
  find "$1/src" -name "*.java" -print0 | xargs -0 javac -d "$2/classes" -cp "$2/deps/*"
}
make_java() { jars_and_classes "$suites/java" "$1"; }
make_streams() { jars_and_classes "$streams" "$1"; }
make_outbox() { jars "$outbox" "$1"; }
make_spring() { jars "$ecosystem/spring" "$1"; }
make_flink() { jars "$ecosystem/flink" "$1"; }
make_spark() { jars "$ecosystem/spark" "$1"; }
make_registry() {
  python_of "$ecosystem/registry/requirements.txt" "$1"
  go build -C "$ecosystem/registry" -o "$1/registry" .
}
make_go() { go build -C "$suites/go" -o "$1/suite" .; }
make_buf() {
  cp "$suites"/buf/package*.json "$1"
  npm ci --prefix "$1" --silent --no-audit --no-fund
}
make_node() {
  cp "$suites"/node/package*.json "$1"
  npm ci --prefix "$1" --silent --no-audit --no-fund
}
# A Debian with systemd, in which the tests install the package.
make_debian() {
  debootstrap --variant=minbase --include=systemd,systemd-sysv bookworm "$1/root" > "$1/log" 2>&1 || { tail "$1/log" >&2; return 1; }
}

prepare() { # prepare NAME TOOLS FILE...: what make_NAME makes of these files
  local name=$1 tools=$2 tool made; shift 2
  for tool in $tools; do
    command -v "$tool" > /dev/null || { missing+=("$name: there is no $tool"); return; }
  done
  made="$cache/$name-$(find "$@" -type f -print0 | sort -z | xargs -0 cat | sha256sum | cut -c1-16)"
  if [ ! -f "$made/.done" ]; then
    rm -rf "$made" && mkdir -p "$made"
    "make_$name" "$made"
    touch "$made/.done"
  fi
  ln -sfn "$made" "$cache/$name"
}

report_missing() { # fails in CI if something is missing
  (( ${#missing[@]} )) || return 0
  printf 'client suite skipped: %s\n' "${missing[@]}" >&2
  [ -z "${CI:-}" ]
}

if [ "${1:-}" = debian ]; then
  if [ "$(id -u)" = 0 ]; then prepare debian "debootstrap systemd-nspawn" scripts/clients.sh; else missing+=("debian: it needs root"); fi
  report_missing; exit
fi

prepare python python3 "$suites/python/requirements.txt"
if [ "${1:-}" = python ]; then report_missing; exit; fi
if command -v mvn > /dev/null; then compat-tests/peers/kafka-peer libs > /dev/null; else missing+=("Kafka's jars: there is no mvn"); fi
prepare streams "javac mvn" "$streams/pom.xml" "$streams/src"
prepare spring "javac mvn" "$ecosystem/spring/pom.xml"
prepare outbox "java mvn" "$outbox/pom.xml"

if [ "${1:-}" = ecosystem ]; then
  shift
  (( $# )) || set -- schema-registry flink spark
  for name; do
    case $name in
      schema-registry) prepare registry "python3 go" "$ecosystem/registry" ;;
      flink | spark) prepare "$name" "javac mvn" "$ecosystem/$name/pom.xml" ;;
    esac
  done
  (( ${#missing[@]} )) || exit 0
  printf 'cannot prepare %s\n' "${missing[@]}" >&2
  exit 1
fi

prepare exporters python3 "$exporters/requirements.txt"
prepare java "javac mvn" "$suites/java/pom.xml" "$suites/java/src"
prepare go go "$suites/go"
prepare buf "node npm" "$suites/buf/package-lock.json"
prepare node "node npm" "$suites/node/package-lock.json"
command -v kcat > /dev/null || missing+=("kcat: there is no kcat")
report_missing
