#!/usr/bin/env bash
# make-certificates.sh DIR [HOST...]: makes certificates for trying out TLS and for tests.
#   DIR/ca.pem, DIR/ca.key  a certificate authority; an existing one is kept
#   DIR/node.pem            key and certificate of a node: localhost, 127.0.0.1 to 127.0.0.3, and each HOST (name or address)
#   DIR/client.pem          key and certificate of the client CN=app
set -euo pipefail
if (( $# == 0 )) || [[ $1 == -* ]]; then echo "usage: $0 DIR [HOST...]" >&2; exit 2; fi
command -v openssl > /dev/null || { echo "cannot make certificates: openssl is not installed" >&2; exit 1; }
dir=$1; shift

names=DNS:localhost,IP:127.0.0.1,IP:127.0.0.2,IP:127.0.0.3
for host in "$@"; do
  if [[ $host =~ ^[0-9.]+$ || $host =~ ^[0-9a-fA-F.]*:[0-9a-fA-F:.]*:[0-9a-fA-F.]*$ ]]; then names+=,IP:$host
  elif [[ $host =~ ^[A-Za-z0-9*][A-Za-z0-9._-]*$ ]]; then names+=,DNS:$host
  else echo "'$host' is neither a host name nor an address; give it without a port" >&2; exit 2
  fi
done

mkdir -p "$dir"
umask 077
work=$(mktemp -d "$dir/.new.XXXXXX"); trap 'rm -rf "$work"' EXIT

certificate() { # certificate NAME DAYS OPTION...: writes a new PKCS#8 key and its certificate to $work
  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$work/key"
  # The empty configuration keeps the system's default extensions out, which mark every certificate as a CA.
  openssl req -config /dev/null -x509 -key "$work/key" -subj "/CN=$1" -days "$2" -out "$work/certificate" \
    -addext subjectKeyIdentifier=hash "${@:3}"
}

issue() { # issue FILE NAME OPTION...: replaces FILE in one step, because a running node may read it at any time
  certificate "$2" 365 -CA "$dir/ca.pem" -CAkey "$dir/ca.key" -addext authorityKeyIdentifier=keyid \
    -addext basicConstraints=critical,CA:FALSE -addext keyUsage=critical,digitalSignature "${@:3}"
  cat "$work/key" "$work/certificate" > "$work/both"
  mv "$work/both" "$dir/$1"
}

if [ ! -e "$dir/ca.pem" ]; then
  certificate "ChronosDB test CA" 3650 -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign,cRLSign
  mv "$work/key" "$dir/ca.key"
  install -m 644 "$work/certificate" "$dir/ca.pem"
elif [ ! -e "$dir/ca.key" ]; then
  echo "cannot sign with $dir/ca.pem: $dir/ca.key is missing; restore it, or remove ca.pem to get a new CA" >&2; exit 1
fi
issue node.pem localhost -addext "subjectAltName=$names" -addext extendedKeyUsage=serverAuth,clientAuth
issue client.pem app -addext extendedKeyUsage=clientAuth
