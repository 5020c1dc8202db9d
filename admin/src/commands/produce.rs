//! `chronosctl produce`: writes records for delivery now or later.

mod placement;
mod report;

use std::{
    ffi::OsString,
    fs,
    io::{self, BufRead, BufReader, IsTerminal, Read, stdin},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
};

use admin_client::{
    batch::Record,
    endpoint::Endpoint,
    producer::{Ack, NotAcked, Producer},
    record_headers::{
        CANCEL, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, SCHEDULE_KEY,
    },
    time::{delay, fixed, now_ms},
};
use anyhow::Context;
use clap::{
    Args,
    builder::{OsStringValueParser, PossibleValuesParser, TypedValueParser},
};
use common::partitioner::Partitioner;
use output::Format;
use tokio::sync::mpsc;
use uuid::Uuid;

use self::placement::Placement;
use super::schedule::Repeat;

/// The most bytes and lines of the input that are sent together. The broker stores them with one sync.
const READ_BYTES: usize = 256 << 10;
const LINES_MAX: usize = 4_096;
/// How many groups of lines are read in advance.
const READ_AHEAD: usize = 2;

/// The options of `chronosctl produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// The topic
    pub topic: String,
    /// The value; without it, each line of standard input is a record. A cancel needs none
    #[arg(short, long)]
    pub value: Option<OsString>,
    /// File whose whole content is the value; - reads standard input
    #[arg(short, long, conflicts_with = "value")]
    pub file: Option<PathBuf>,
    /// The key of every record [default: that of --schedule-key]
    #[arg(short, long)]
    pub key: Option<OsString>,
    /// The partition [default: chosen by the key, or else by the message id]
    #[arg(short, long)]
    pub partition: Option<i32>,
    /// Choose the partition of the key as this client does [default: the topic's; if that has none yet, java for a schedule key, and otherwise librdkafka]
    #[arg(long, value_name = "CLIENT", conflicts_with = "partition", value_parser = partitioner_parser())]
    pub partitioner: Option<Partitioner>,
    /// A header; may be given several times
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = OsStringValueParser::new().try_map(header))]
    pub header: Vec<(String, Vec<u8>)>,
    /// Due time: epoch milliseconds, RFC 3339 with offset, or +1h30m from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "deliver_after", value_parser = fixed)]
    pub deliver_at: Option<String>,
    /// Delay until the record is due: milliseconds, 1h30m, or PT15M
    #[arg(long, value_name = "SPAN", allow_hyphen_values = true, value_parser = delay)]
    pub deliver_after: Option<String>,
    /// Deliver at some time within this span after the due time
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
    /// Message id: the record is stored only if the partition got no record with this id within the topic's chronos.dedup.window.ms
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

/// Returns the parser of the option `--partitioner`.
pub(super) fn partitioner_parser() -> impl TypedValueParser<Value = Partitioner> {
    PossibleValuesParser::new(Partitioner::ALL.map(Partitioner::name))
        .try_map(|name| Partitioner::named(&name).ok_or("is not known"))
}

/// Sends records that have the key and the headers of the options.
struct Sender<'a> {
    producer: Producer,
    args: &'a ProduceArgs,
    placement: &'a Placement,
    /// A warning to print with the first ack.
    warning: Option<String>,
    format: Format,
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    mut args: ProduceArgs,
) -> anyhow::Result<ExitCode> {
    let mut producer = Producer::open(bootstrap, &args.topic, args.partition).await?;
    let settings = producer.settings().await;
    let has_key_option = args.schedule_key.is_some();
    add_options_as_headers(&mut args);
    let placement = Placement::choose(&args, has_key_option, &settings, producer.partitions)?;
    let cancels = last_header(&args, CANCEL).is_some();
    let mut sender = Sender {
        producer,
        args: &args,
        placement: &placement,
        warning: placement.warning(),
        format,
    };
    match (&args.value, &args.file) {
        (Some(value), _) => sender.send_one(value.as_bytes()).await?,
        (None, Some(file)) => sender.send_one(&read(file)?).await?,
        // A cancel needs no value.
        (None, None) if cancels && stdin().is_terminal() => sender.send_one(b"").await?,
        (None, None) => {
            if sender.send_lines().await? == 0 && cancels {
                sender.send_one(b"").await?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl<'a> Sender<'a> {
    fn record<'v>(&self, value: &'v [u8]) -> Record<'v>
    where
        'a: 'v,
    {
        let headers = self.args.header.iter();
        let headers =
            headers.map(|(name, value)| (name.as_bytes().into(), Some(value.as_slice().into())));
        Record {
            key: self.placement.key.as_deref().map(OsStrExt::as_bytes),
            value: Some(value),
            timestamp: now_ms(),
            headers: headers.collect(),
        }
    }

    async fn send(&mut self, records: &[Record<'_>]) -> Result<Vec<Ack>, NotAcked> {
        let args = self.args;
        let partitioner = self.placement.partitioner;
        let key = self.placement.key.as_deref().map(OsStrExt::as_bytes);
        let schedule_key = last_header(args, SCHEDULE_KEY);
        // librdkafka places an empty key at random, where no cancel would find it.
        let hashes_empty = partitioner != Partitioner::Librdkafka || schedule_key.is_some();
        let key = key
            .filter(|key| !key.is_empty() || hashes_empty)
            .or(schedule_key);
        // Only the partition that has got a message id knows it. Without a key and an id, any partition is right.
        let key = key.or_else(|| last_header(args, MESSAGE_ID));
        let random = Uuid::new_v4();
        let place = |count: usize| {
            let index = partitioner.partition(key.unwrap_or(random.as_bytes()), count);
            args.partition.unwrap_or(i32::try_from(index).unwrap_or(0))
        };
        self.producer.send(records, &place).await
    }

    fn print(&mut self, acks: &[Ack]) -> anyhow::Result<()> {
        if let Some(warning) = self.warning.take() {
            output::warn(&warning);
        }
        acks.iter()
            .try_for_each(|ack| report::print(self.format, self.args, *ack))
    }

    async fn send_one(&mut self, value: &[u8]) -> anyhow::Result<()> {
        let record = self.record(value);
        let acks = self.send(&[record]).await;
        self.print(&acks.map_err(|failure| failure.error)?)
    }

    /// Sends each line of standard input as a record, in order. After an error, it sends no further line. Returns the number of lines.
    async fn send_lines(&mut self) -> anyhow::Result<usize> {
        if stdin().is_terminal() {
            output::warn("type records, one per line; Ctrl-D ends");
        }
        // Reading blocks until there is a line, so it has a thread: the records of earlier lines are sent and printed in the meantime.
        let (sender, mut receiver) = mpsc::channel(READ_AHEAD);
        thread::spawn(move || read_lines(stdin().lock(), &sender));
        let mut number = 1;
        while let Some(lines) = receiver.recv().await {
            let lines = lines?;
            let records = lines.iter().map(|line| self.record(without_line_end(line)));
            let records: Vec<_> = records.collect();
            let mut left = records.as_slice();
            while !left.is_empty() {
                let acks = self
                    .send(left)
                    .await
                    .map_err(|NotAcked { records, error }| {
                        error.context(match records {
                            1 => format!("line {number}"),
                            _ => format!("lines {number} to {}", number + records - 1),
                        })
                    })?;
                self.print(&acks)?;
                number += acks.len();
                left = left.get(acks.len()..).unwrap_or_default();
            }
        }
        Ok(number - 1)
    }
}

/// Sends the lines of `input` to a channel, until the input ends, cannot be read, or the receiver is gone. Lines that have arrived together stay together.
fn read_lines(input: impl Read, groups: &mpsc::Sender<io::Result<Vec<Vec<u8>>>>) {
    let (mut input, mut lines) = (BufReader::with_capacity(READ_BYTES, input), Vec::new());
    loop {
        let mut line = Vec::new();
        let group = match input.read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(_) => {
                lines.push(line);
                if input.buffer().contains(&b'\n') && lines.len() < LINES_MAX {
                    continue;
                }
                Ok(std::mem::take(&mut lines))
            }
            Err(error) => Err(error),
        };
        let is_last = group.is_err();
        if groups.blocking_send(group).is_err() || is_last {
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
