#!/usr/bin/env bash
# secure.sh [FLAG...]: starts a node on 127.0.0.1:9092 with TLS, logins and ACLs. Its files are under ./secure; those that exist are kept.
# The flags are passed to chronosdb. Ctrl-C stops the node.
set -euo pipefail
umask 077
dir=$PWD/secure

create() { # create FILE: writes the standard input to the file, unless it exists
  local text; text=$(cat)
  [ -s "$dir/$1" ] || printf '%s\n' "$text" > "$dir/$1"
}

# A certificate that is missing, or expires within a day, is replaced. The CA stays, so clients need no change.
openssl x509 -in "$dir/node.pem" -noout -checkend 86400 > /dev/null 2>&1 || "$(dirname "$0")/make-certificates.sh" "$dir"
openssl rand -hex 16 | create admin.password

create chronos.toml <<END
listeners = "SASL_SSL://127.0.0.1:9092"
"log.dirs" = "secure/data"
"ssl.keystore.location" = "secure/node.pem"
"authorizer.class.name" = "StandardAuthorizer"
"bootstrap.user" = "admin"
"bootstrap.password.file" = "secure/admin.password"
"bootstrap.acls.file" = "secure/acls.toml"
END

create acls.toml <<END
# The node takes these ACLs at its start while it has none. This one lets a user named monitoring read /metrics.
[[acl]]
principal = "User:monitoring"
operations = ["describe"]
cluster = true
END

create admin.properties <<END
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="$(cat "$dir/admin.password")";
ssl.truststore.type=PEM
ssl.truststore.location=$dir/ca.pem
END

cat >&2 <<END
The settings are in secure/chronos.toml, and the login of the user admin is in secure/admin.properties.
When the node is ready, let a user write to one topic (docs/operating/security.md continues with its producer):
  export CHRONOS_COMMAND_CONFIG=secure/admin.properties
  chronosctl topic create orders
  openssl rand -hex 16 | tee secure/app.password | chronosctl user add app
  chronosctl acl add --user app --operation write --topic orders
Kafka's tools take --bootstrap-server 127.0.0.1:9092 --command-config secure/admin.properties.

END
exec "${CHRONOSDB_BIN:-${CARGO_TARGET_DIR:-target}/release/chronosdb}" --config secure/chronos.toml "$@"
