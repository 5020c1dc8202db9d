//! The settings of backups. Clients cannot change them, because a backup exports all data.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 11] = [
    key(
        "backup.url",
        Kind::Text,
        "",
        "Where backups go: s3://BUCKET/PREFIX, or file:///FOLDER for a folder that all nodes share. Empty for no backups.",
    ),
    key(
        "backup.interval.ms",
        Kind::Long(100, I32),
        "60000",
        "Time between two restore points of the backup, in milliseconds (1 minute).",
    ),
    key(
        "backup.full.interval.ms",
        Kind::Long(1_000, I64),
        "604800000",
        "Longest time between two full copies, in milliseconds (7 days).",
    ),
    key(
        "backup.retention.ms",
        Kind::Long(0, I64),
        "604800000",
        "Shortest time for which the backup keeps a restore point, in milliseconds (7 days).",
    ),
    key(
        "backup.max.bytes.per.second",
        Kind::Long(100_000, I64),
        "50000000",
        "Highest rate at which a node uploads, and at which the controller reads the backup to verify it.",
    ),
    key(
        "backup.s3.endpoint",
        Kind::Text,
        "",
        "URL of the S3 server. Empty for AWS.",
    ),
    key(
        "backup.s3.region",
        Kind::Text,
        "us-east-1",
        "Region of the bucket. With backup.s3.credentials=environment, AWS_REGION replaces the default.",
    ),
    key(
        "backup.s3.credentials",
        Kind::OneOf(&["keys", "environment"]),
        "keys",
        "With keys, the node logs in with backup.s3.access.key and backup.s3.secret.key. With environment, it uses the variables AWS_*, or asks the cloud's metadata service for its role.",
    ),
    key(
        "backup.s3.access.key",
        Kind::Secret,
        "",
        "Id of the access key, or file:PATH or env:NAME to read it from there.",
    ),
    key(
        "backup.s3.secret.key",
        Kind::Secret,
        "",
        "The secret key, or file:PATH or env:NAME to read it from there.",
    ),
    dynamic(
        crate::RESTORE_PENDING,
        Kind::Bool,
        "false",
        "Stop retention, the expiry of offsets, and backups. A restore sets it, and chronosctl cluster resume-deliveries removes it.",
    ),
];
