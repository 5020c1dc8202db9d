//! Defines the options of `chronosctl bench`. The result of a benchmark contains them, under the names of these fields.

use std::time::Duration;

use admin_client::{
    key_value::key_value,
    time::{fixed, span},
};
use clap::{Args, Subcommand, ValueEnum};
use serde::{Serialize, Serializer, ser::SerializeMap};

use super::groups::{GroupsCommand, TxnArgs};

/// A benchmark.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure writes: rate, ack latency, CPU and memory
    Produce(ProduceArgs),
    /// Measure reads of all partitions from the beginning: rate, CPU and memory
    Consume(ConsumeArgs),
    /// Measure a replay over gRPC: time to the first record, rate, CPU and memory (ChronosDB only)
    Replay(ReplayArgs),
    /// Measure the latency from the planned send time to the consumer at a steady rate
    E2e(E2eArgs),
    /// Measure how late held records are delivered, and whether each is delivered once
    Held(HeldArgs),
    /// Measure a group coordinator: joins and offset commits
    #[command(subcommand)]
    Groups(GroupsCommand),
    /// Measure transactions: rate, commit latency, CPU
    Txn(TxnArgs),
}

/// The options of all benchmarks.
#[derive(Debug, Args, Serialize)]
pub struct Common {
    /// The topic; created if it does not exist [default: bench- and random letters]
    #[arg(short, long)]
    #[serde(skip)]
    pub topic: Option<String>,
    /// Number of partitions of a created topic
    #[arg(short, long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..))]
    #[serde(skip)]
    pub partitions: i32,
    /// Setting of a created topic; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    #[serde(serialize_with = "map")]
    pub topic_config: Vec<(String, String)>,
    /// Setting of librdkafka; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    #[serde(serialize_with = "map")]
    pub set: Vec<(String, String)>,
    /// Process id of a node or a Kafka broker on this machine; the result then shows its CPU time and memory
    #[arg(long, value_name = "PID")]
    pub broker_pid: Option<u32>,
}

/// The options of `bench produce`.
#[derive(Debug, Args, Serialize)]
pub struct ProduceArgs {
    /// The options of all benchmarks.
    #[command(flatten)]
    #[serde(flatten)]
    pub common: Common,
    /// Stop after this many records [default: 1000000]
    #[arg(short = 'n', long)]
    pub records: Option<u64>,
    /// Stop after this many seconds
    #[arg(short, long, conflicts_with = "records", value_parser = positive)]
    pub seconds: Option<f64>,
    /// Size of a value in bytes
    #[arg(long = "size", default_value_t = 1024)]
    pub value_bytes: usize,
    /// Largest size of a batch in bytes (batch.size)
    #[arg(long, default_value_t = 65536)]
    pub batch_bytes: usize,
    /// Time that a batch waits for more records, in milliseconds (linger.ms)
    #[arg(long, default_value_t = 5.0)]
    pub linger_ms: f64,
    /// Acks to wait for: all (with an idempotent producer), 1 or 0
    #[arg(long, default_value = "all", value_parser = ["all", "1", "0"])]
    pub acks: String,
    /// Compression: none, gzip, snappy, lz4, zstd
    #[arg(long, default_value = "none", value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    pub codec: String,
    /// Records per second of all producers together; 0 is no limit
    #[arg(long = "rate", default_value_t = 0)]
    pub target_records_per_second: u64,
    /// A header of every record; may be given several times
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = key_value)]
    #[serde(serialize_with = "map")]
    pub header: Vec<(String, String)>,
    /// Hold each record (chronos-deliver-at): due times are spread at random over this time, one hour from now
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = span)]
    #[serde(rename = "held_over_ms", serialize_with = "opt_millis")]
    pub held_over: Option<Duration>,
    /// Give each record a unique message id (chronos-message-id) of 32 characters that look random
    #[arg(long)]
    pub message_ids: bool,
    /// Size of a random key in bytes; 0 is no key
    #[arg(long, default_value_t = 0)]
    pub key_bytes: usize,
    /// Number of different keys; each record gets one at random
    #[arg(long, conflicts_with = "key_bytes", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: Option<u64>,
    /// Content of the values
    #[arg(long, value_enum, default_value_t = Payload::Random)]
    pub payload: Payload,
    /// Number of producers; each has its own thread and connections
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=256))]
    pub producers: u64,
    /// Measure the ack latency of one record in this many [default: 1 with --rate, else 16]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub sample_every: Option<u64>,
}

/// The options of `bench consume`.
#[derive(Debug, Args, Serialize)]
pub struct ConsumeArgs {
    /// The options of all benchmarks.
    #[command(flatten)]
    #[serde(flatten)]
    pub common: Common,
    /// Stop after this many records [default: at the end of all partitions]
    #[arg(short = 'n', long)]
    pub records: Option<u64>,
}

/// The options of `bench replay`.
#[derive(Debug, Args, Serialize)]
pub struct ReplayArgs {
    /// The options of all benchmarks.
    #[command(flatten)]
    #[serde(flatten)]
    pub common: Common,
    /// Records with a timestamp at or after this time: epoch milliseconds, RFC 3339, or -1h30m from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = fixed)]
    pub from: Option<String>,
    /// Records with a timestamp before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = fixed)]
    pub to: Option<String>,
    /// Stop each stream after this many records
    #[arg(short = 'n', long)]
    pub records: Option<u64>,
    /// Merge all partitions by timestamp
    #[arg(long)]
    pub merged: bool,
    /// Read whole batches as they are stored, instead of records
    #[arg(long, conflicts_with_all = ["merged", "records"])]
    pub batches: bool,
    /// Number of parallel streams; each has its own connection
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub streams: u32,
}

/// The options of `bench e2e`.
#[derive(Debug, Args, Serialize)]
pub struct E2eArgs {
    /// The options of all benchmarks.
    #[command(flatten)]
    #[serde(flatten)]
    pub common: Common,
    /// Records per second
    #[arg(long = "rate", default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub target_records_per_second: u64,
    /// Duration in seconds
    #[arg(short, long, default_value_t = 10.0, value_parser = positive)]
    pub seconds: f64,
    /// Duration of the warm-up in seconds: the same rate, not measured
    #[arg(long, default_value_t = 1.0, value_parser = not_negative)]
    pub warmup_seconds: f64,
    /// Size of a value in bytes; at least 24
    #[arg(long = "size", default_value_t = 100)]
    pub value_bytes: usize,
    /// Acks to wait for: all (with an idempotent producer), 1 or 0
    #[arg(long, default_value = "all", value_parser = ["all", "1", "0"])]
    pub acks: String,
}

/// The options of `bench held`.
#[derive(Debug, Args, Serialize)]
pub struct HeldArgs {
    /// The options of all benchmarks.
    #[command(flatten)]
    #[serde(flatten)]
    pub common: Common,
    /// Number of records
    #[arg(short = 'n', long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub records: u64,
    /// With more than 1, each record is a schedule with this many occurrences, one in each --window
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub occurrences: u32,
    /// Due times are spread evenly over this time
    #[arg(long = "window", value_name = "SPAN", allow_hyphen_values = true, default_value = "10s", value_parser = span)]
    #[serde(rename = "window_ms", serialize_with = "millis")]
    pub window: Duration,
    /// Time until the first record is due
    #[arg(long = "after", value_name = "SPAN", allow_hyphen_values = true, default_value = "2s", value_parser = span)]
    #[serde(rename = "after_ms", serialize_with = "millis")]
    pub after: Duration,
    /// Time to wait for missing records after the last due time
    #[arg(long = "patience", value_name = "SPAN", allow_hyphen_values = true, default_value = "10s", value_parser = span)]
    #[serde(rename = "patience_ms", serialize_with = "millis")]
    pub patience: Duration,
    /// Size of a value in bytes; at least 24
    #[arg(long = "size", default_value_t = 100)]
    pub value_bytes: usize,
    /// Read the records from this other Kafka cluster, to which they are forwarded; the topic must exist there
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_from: Option<String>,
}

/// The content of the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Payload {
    /// Bytes that do not compress
    Random,
    /// Zeros
    Zeros,
    /// Words, which compress to about a third
    Text,
}

impl ProduceArgs {
    /// Returns the number of records, or `None` if `--seconds` ends the run.
    pub(super) fn limit(&self) -> Option<u64> {
        match self.seconds {
            Some(_) => self.records,
            None => Some(self.records.unwrap_or(1_000_000)),
        }
    }

    pub(super) fn sample(&self) -> u64 {
        let usual = if self.target_records_per_second == 0 {
            16
        } else {
            1
        };
        self.sample_every.unwrap_or(usual)
    }
}

fn positive(text: &str) -> Result<f64, String> {
    not_negative(text).and_then(|n| {
        if n > 0.0 {
            Ok(n)
        } else {
            Err("must be above 0".into())
        }
    })
}

fn not_negative(text: &str) -> Result<f64, String> {
    text.parse()
        .ok()
        .filter(|n: &f64| n.is_finite() && *n >= 0.0)
        .ok_or_else(|| format!("'{text}' is not a number of seconds"))
}

fn map<S: Serializer>(pairs: &[(String, String)], serializer: S) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(pairs.len()))?;
    for (key, value) in pairs {
        map.serialize_entry(key, value)?;
    }
    map.end()
}

#[expect(clippy::ref_option, reason = "serde's signature")]
fn opt_millis<S: Serializer>(span: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    match span {
        None => serializer.serialize_none(),
        Some(span) => millis(span, serializer),
    }
}

fn millis<S: Serializer>(span: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Words {
        #[command(subcommand)]
        command: BenchCommand,
    }

    fn parse(words: &str) -> Result<BenchCommand, clap::Error> {
        let words = std::iter::once("bench").chain(words.split_whitespace());
        Words::try_parse_from(words).map(|words| words.command)
    }

    fn produce(words: &str) -> ProduceArgs {
        match parse(&format!("produce {words}")).unwrap() {
            BenchCommand::Produce(args) => args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_run_ends_by_records_or_by_time() {
        assert_eq!(produce("").limit(), Some(1_000_000));
        assert_eq!(produce("--records 5").limit(), Some(5));
        assert_eq!(produce("--seconds 2.5").limit(), None);
        assert!(parse("produce --records 5 --seconds 2").is_err());
        assert!(parse("produce --seconds 0").is_err());
    }

    #[test]
    fn a_steady_rate_times_every_ack() {
        assert_eq!(produce("").sample(), 16);
        assert_eq!(produce("--rate 100").sample(), 1);
        assert_eq!(produce("--rate 100 --sample-every 3").sample(), 3);
    }

    #[test]
    fn parameters_are_in_the_result_with_their_units() {
        let args =
            produce("-H a=b --size 100 --set queue.buffering.max.kbytes=1 --payload text -t x");
        let shown = serde_json::to_value(&args).unwrap();
        assert_eq!(shown["value_bytes"], 100);
        assert_eq!(shown["header"]["a"], "b");
        assert_eq!(shown["set"]["queue.buffering.max.kbytes"], "1");
        assert_eq!(shown["payload"], "text");
        assert!(
            shown.get("topic").is_none(),
            "the result names the real one"
        );
    }

    #[test]
    fn spans_are_in_the_result_in_milliseconds() {
        let Ok(BenchCommand::Held(args)) = parse("held --window 3s") else {
            panic!("not understood");
        };
        let shown = serde_json::to_value(&args).unwrap();
        assert_eq!(
            (&shown["window_ms"], &shown["after_ms"]),
            (&3000.into(), &2000.into())
        );
    }
}
