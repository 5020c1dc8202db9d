//! `chronosctl produce`: writes records for delivery now or later.

use std::{
    ffi::OsString,
    fs,
    io::{self, BufRead, IsTerminal, Read, stdin},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::Duration,
};

use anyhow::{Context, anyhow};
use clap::{
    Args,
    builder::{OsStringValueParser, TypedValueParser},
};
use futures::{StreamExt, stream::FuturesOrdered};
use output::Format;
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};
use serde::Serialize;
use tokio::sync::mpsc;

use super::schedule::Repeat;
use crate::{
    endpoint::Endpoint,
    kafka,
    producer::Producer,
    record_headers::{
        CANCEL, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, REPEAT,
        SCHEDULE_KEY,
    },
    time::{delay, fixed, is_in_future, span},
};

/// How many bytes of lines are sent before the broker has stored the first of them. The broker stores many records with one sync.
const IN_FLIGHT_MAX: usize = 1 << 20;
/// The bytes that are counted for each line in addition to its length. This limits the number of short lines, too.
const LINE_COST: usize = 1 << 10;
/// How many lines are read in advance.
const READ_AHEAD: usize = 16;

/// The options of `chronosctl produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// The topic
    pub topic: String,
    /// The value; without it, each line of standard input is a record
    #[arg(short, long)]
    pub value: Option<OsString>,
    /// File whose whole content is the value; - reads standard input
    #[arg(short, long, conflicts_with = "value")]
    pub file: Option<PathBuf>,
    /// The key of every record [default: that of --schedule-key]
    #[arg(short, long)]
    pub key: Option<OsString>,
    /// The partition [default: chosen by the key]
    #[arg(short, long)]
    pub partition: Option<i32>,
    /// A header; may be given several times
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = OsStringValueParser::new().try_map(header))]
    pub header: Vec<(String, Vec<u8>)>,
    /// Delivery time: epoch milliseconds, RFC 3339 with offset, or +1h30m from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "deliver_after", value_parser = fixed)]
    pub deliver_at: Option<String>,
    /// Delivery delay: milliseconds, 1h30m, or PT15M
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = delay)]
    pub deliver_after: Option<String>,
    /// Deliver at some time within this span after the delivery time
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = delay, conflicts_with = "repeat")]
    pub deliver_spread: Option<String>,
    /// Drop the record if it cannot be delivered by this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = fixed, conflicts_with = "repeat")]
    pub deliver_by: Option<String>,
    /// Schedule key: the record replaces the held record with this key; required with --repeat
    #[arg(short = 's', long, value_name = "KEY")]
    pub schedule_key: Option<String>,
    /// The times of a recurring schedule
    #[command(flatten)]
    pub times: Repeat,
    /// Message id: the record is stored only if the partition got no record with this id within the topic's window
    #[arg(long, value_name = "ID")]
    pub message_id: Option<String>,
}

/// Splits a header at its first '='. The value may be any bytes.
fn header(text: OsString) -> Result<(String, Vec<u8>), String> {
    let is_header = |at: &usize| *at > 0;
    let text = text.into_vec();
    let at = text.iter().position(|byte| *byte == b'=').filter(is_header);
    let parts = at.and_then(|at| {
        let name = std::str::from_utf8(text.get(..at)?).ok()?;
        Some((name.to_owned(), text.get(at + 1..)?.to_vec()))
    });
    parts.ok_or_else(|| format!("'{}' is not NAME=VALUE", String::from_utf8_lossy(&text)))
}

#[derive(Serialize)]
struct Produced {
    topic: String,
    partition: i32,
    /// The record's offset; for a held one, its schedule id.
    offset: i64,
    held: bool,
}

impl Produced {
    fn print(&self, format: Format) -> anyhow::Result<()> {
        let what = if self.held {
            "held, schedule id"
        } else {
            "offset"
        };
        let (topic, partition, offset) = (&self.topic, self.partition, self.offset);
        output::row(
            format,
            self,
            &format!("{topic}[{partition}] {what} {offset}"),
        )
    }
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    mut args: ProduceArgs,
) -> anyhow::Result<ExitCode> {
    kafka::check_writable(bootstrap, &args.topic, args.partition).await?;
    let has_key_option = args.schedule_key.is_some();
    add_options_as_headers(&mut args);
    let cancels_by_key =
        last_header(&args, CANCEL).is_some_and(|what| what.eq_ignore_ascii_case(b"key"));
    let producer = if has_key_option || cancels_by_key || last_header(&args, REPEAT).is_some() {
        let schedule_key =
            last_header(&args, SCHEDULE_KEY).map(|key| OsString::from_vec(key.to_vec()));
        args.key = args.key.or(schedule_key);
        kafka::schedule_producer(bootstrap)?
    } else {
        kafka::producer(bootstrap)?
    };
    if let Some(value) = &args.value {
        let produced = send(&producer, &args, value.as_bytes()).await?;
        produced.print(format)?;
    } else if let Some(file) = &args.file {
        let produced = send(&producer, &args, &read(file)?).await?;
        produced.print(format)?;
    } else {
        send_lines(&producer, format, &args).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Sends each line of standard input as a record, and prints the records in the order of their lines. After an error it reads no more lines, and
/// waits for the records that are already sent.
async fn send_lines(producer: &Producer, format: Format, args: &ProduceArgs) -> anyhow::Result<()> {
    if stdin().is_terminal() {
        output::warn("type records, one per line; Ctrl-D ends");
    }
    // Reading blocks until there is a line, so it has a thread: the records of earlier lines are sent and printed in the meantime.
    let (sender, mut lines) = mpsc::channel(READ_AHEAD);
    thread::spawn(move || read_lines(stdin().lock(), &sender));
    let mut sent = FuturesOrdered::new();
    let mut failures = Vec::new();
    let (mut number, mut in_flight) = (0_u64, 0);
    loop {
        tokio::select! {
            Some(line) = lines.recv(), if failures.is_empty() && in_flight < IN_FLIGHT_MAX => {
                let line = line?;
                let cost = line.len() + LINE_COST;
                number += 1;
                in_flight += cost;
                sent.push_back(async move {
                    let produced = send(producer, args, without_line_end(&line)).await;
                    (cost, produced.with_context(|| format!("line {number}")))
                });
            }
            Some((cost, produced)) = sent.next() => {
                in_flight -= cost;
                match produced {
                    Ok(produced) => produced.print(format)?,
                    Err(error) => failures.push(error),
                }
            }
            else => break,
        }
    }
    let later = failures.len().saturating_sub(1);
    match failures.into_iter().next() {
        None => Ok(()),
        Some(first) if later == 0 => Err(first),
        Some(first) => Err(anyhow!("{first:#}; {later} later lines failed, too")),
    }
}

/// Sends the lines of `input` to a channel, until the input ends, cannot be read, or the receiver is gone.
fn read_lines(mut input: impl BufRead, lines: &mpsc::Sender<io::Result<Vec<u8>>>) {
    loop {
        let mut line = Vec::new();
        let read = input.read_until(b'\n', &mut line);
        if matches!(read, Ok(0)) {
            return;
        }
        let is_last = read.is_err();
        if lines.blocking_send(read.map(|_| line)).is_err() || is_last {
            return;
        }
    }
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    if file.as_os_str() != "-" {
        return fs::read(file).with_context(|| format!("cannot read {}", file.display()));
    }
    let mut value = Vec::new();
    stdin().lock().read_to_end(&mut value)?;
    Ok(value)
}

/// Removes "\n" or "\r\n".
fn without_line_end(line: &[u8]) -> &[u8] {
    let Some(line) = line.strip_suffix(b"\n") else {
        return line;
    };
    line.strip_suffix(b"\r").unwrap_or(line)
}

async fn send(producer: &Producer, args: &ProduceArgs, value: &[u8]) -> anyhow::Result<Produced> {
    let mut record = FutureRecord::<[u8], [u8]>::to(&args.topic)
        .payload(value)
        .headers(headers(args));
    if let Some(key) = &args.key {
        record = record.key(key.as_bytes());
    }
    if let Some(partition) = args.partition {
        record = record.partition(partition);
    }
    let held = is_held(args);
    let delivery = producer.send(record).await?;
    Ok(Produced {
        topic: args.topic.clone(),
        partition: delivery.partition,
        offset: delivery.offset,
        held,
    })
}

/// Adds the headers that the options stand for.
fn add_options_as_headers(args: &mut ProduceArgs) {
    let own = [
        (DELIVER_AT, args.deliver_at.take()),
        (DELIVER_AFTER, args.deliver_after.take()),
        (DELIVER_SPREAD, args.deliver_spread.take()),
        (DELIVER_BY, args.deliver_by.take()),
        (SCHEDULE_KEY, args.schedule_key.take()),
        (MESSAGE_ID, args.message_id.take()),
    ];
    let own = own
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let own = own.chain(args.times.headers());
    args.header
        .extend(own.map(|(name, value)| (name.to_owned(), value.into_bytes())));
}

fn last_header<'a>(args: &'a ProduceArgs, name: &str) -> Option<&'a [u8]> {
    let found = args.header.iter().rfind(|(other, _)| other == name);
    found.map(|(_, value)| value.as_slice())
}

/// Returns whether the node holds the record, as far as its headers tell.
fn is_held(args: &ProduceArgs) -> bool {
    args.header.iter().any(|(name, value)| {
        let value = std::str::from_utf8(value).unwrap_or_default();
        match name.as_str() {
            DELIVER_AT => is_in_future(value),
            DELIVER_AFTER | DELIVER_SPREAD => {
                value.parse() != Ok(0) && span(value).ok() != Some(Duration::ZERO)
            }
            // The node holds a record that has missed its deadline, and then drops it.
            DELIVER_BY => !is_in_future(value),
            name => name == REPEAT,
        }
    })
}

fn headers(args: &ProduceArgs) -> OwnedHeaders {
    args.header
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_slice()))
        .fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header {
                key,
                value: Some(value),
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_and_lines_are_bytes() {
        let split = |text: &[u8]| header(OsString::from_vec(text.to_vec()));
        assert_eq!(split(b"a=b=\xff"), Ok(("a".into(), b"b=\xff".to_vec())));
        assert!(split(b"=x").is_err() && split(b"x").is_err() && split(b"\xff=x").is_err());
        let lines = [&b"a\r\n"[..], b"a\n", b"a", b"a\r"].map(without_line_end);
        assert_eq!(lines, [&b"a"[..], b"a", b"a", b"a\r"]);
    }
}
