//! The options that choose the records of a replay.

use std::collections::BTreeSet;

use admin_client::time::{self, When};
use clap::Args;
use proto::admin::v1 as pb;

/// The records of a topic that are replayed.
#[derive(Debug, Args)]
pub struct Range {
    /// The topic
    pub(super) topic: String,
    /// A partition; may be given several times [default: those of --offsets, or all]
    #[arg(short, long)]
    partition: Vec<i32>,
    /// Records with a timestamp at or after this time: epoch milliseconds, RFC 3339 with offset, or -1h30m from now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    from: Option<When>,
    /// Records with a timestamp before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: Option<When>,
    /// Records appended at or after this time, whatever their timestamps say
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    appended_from: Option<When>,
    /// Records appended before this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    appended_to: Option<When>,
    /// Offsets of a partition, the last one excluded: 0:100..200, or 0:100.. ; may be given several times
    #[arg(long, value_name = "P:FROM..TO", value_parser = offsets)]
    offsets: Vec<pb::OffsetRange>,
    /// Records with this key
    #[arg(short, long)]
    key: Option<String>,
    /// Records with this header, and with this value if one is given
    #[arg(short = 'H', long, value_name = "NAME[=VALUE]")]
    header: Option<String>,
    /// Records with this message id
    #[arg(long, value_name = "ID")]
    message_id: Option<String>,
}

fn offsets(text: &str) -> Result<pb::OffsetRange, String> {
    let parse = || {
        let (partition, range) = text.split_once(':')?;
        let (start, end) = range.split_once("..")?;
        let end_offset = match end {
            "" => None,
            end => Some(end.parse().ok()?),
        };
        Some(pb::OffsetRange {
            partition: partition.parse().ok()?,
            start_offset: start.parse().ok()?,
            end_offset,
        })
    };
    parse().ok_or_else(|| "write PARTITION:FROM..TO, for example 0:100..200".to_owned())
}

/// Parses a header name with an optional value.
pub(super) fn header(text: String) -> pb::Header {
    match text.split_once('=') {
        Some((key, value)) => pb::Header {
            key: key.to_owned(),
            value: Some(value.to_owned().into()),
        },
        None => pb::Header {
            key: text,
            value: None,
        },
    }
}

impl Range {
    /// Returns the partitions to replay; an empty list means all. The node replays partitions without an offset range from their first record, so
    /// that `--offsets` alone must not choose all partitions.
    pub(super) fn partitions(&self) -> Vec<i32> {
        if !self.partition.is_empty() {
            return self.partition.clone();
        }
        let named = self.offsets.iter().map(|range| range.partition);
        named.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn range(&self) -> pb::ReplayRange {
        self.range_from(time::now_ms())
    }

    /// Returns the range; relative times count from `now_ms`.
    pub(super) fn range_from(&self, now_ms: i64) -> pb::ReplayRange {
        let at = |when: When| time::timestamp(when.ms_from(now_ms));
        pb::ReplayRange {
            start_time: self.from.map(at),
            end_time: self.to.map(at),
            offsets: self.offsets.clone(),
            append_start_time: self.appended_from.map(at),
            append_end_time: self.appended_to.map(at),
        }
    }

    pub(super) fn filter(&self) -> pb::ReplayFilter {
        pb::ReplayFilter {
            key: self.key.clone().map(Into::into),
            header: self.header.clone().map(header),
            message_id: self.message_id.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Typed {
        #[command(flatten)]
        range: Range,
    }

    #[test]
    fn offsets_choose_their_partitions() {
        for (line, partitions) in [
            ("replay t", &[][..]),
            ("replay t --offsets 3:0..2 --offsets 1:5..", &[1, 3]),
            ("replay t --offsets 3:0..2 -p 3 -p 0", &[3, 0]),
        ] {
            let typed = Typed::parse_from(line.split(' '));
            assert_eq!(typed.range.partitions(), partitions, "{line}");
        }
    }

    #[test]
    fn offsets_are_read() {
        let range = |partition, start_offset, end_offset| pb::OffsetRange {
            partition,
            start_offset,
            end_offset,
        };
        assert_eq!(offsets("0:100..200"), Ok(range(0, 100, Some(200))));
        assert_eq!(offsets("12:7.."), Ok(range(12, 7, None)));
        for wrong in ["", "1", "1:2", "x:1..2", "1:..2", "1:2..x"] {
            assert!(offsets(wrong).is_err(), "{wrong}");
        }
    }
}
