//! `chronosctl replay stream`: prints records of a topic by time or by offset.

use std::{error::Error as _, process::ExitCode, time::Duration};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
    time,
};
use anyhow::bail;
use clap::Args;
use output::{Format, record::Content};
use proto::admin::v1::{self as pb, replay_service_client::ReplayServiceClient};
use serde::Serialize;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt;

use super::range::Range;
use crate::commands::record_content::{decoded_key, decoded_value};

/// The pause between two attempts to reach a node that does not answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stream without `--wait` waits for the next leader of a partition.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// The options of `chronosctl replay stream`.
#[derive(Debug, Args)]
pub struct StreamArgs {
    /// The range
    #[command(flatten)]
    range: Range,
    /// Stop after this many records
    #[arg(short = 'n', long)]
    limit: Option<u32>,
    /// Speed relative to the records' timestamps: 1 is real time, 2 is twice as fast [default: no limit]
    #[arg(long, value_name = "TIMES")]
    speed: Option<f64>,
    /// Merge all partitions by timestamp, instead of printing one partition after the other
    #[arg(long)]
    merged: bool,
    /// Wait for records of the range that are not written yet
    #[arg(short, long)]
    wait: bool,
    /// Print the held records, too: after all others, by due time
    #[arg(long, conflicts_with = "wait")]
    include_pending: bool,
    /// Continue an interrupted stream: the token that it printed; the other options must be the same
    #[arg(long, value_name = "TOKEN")]
    resume: Option<String>,
}

impl StreamArgs {
    fn into_request(self, began_ms: i64, resume_token: String) -> pb::StreamReplayRequest {
        let order = if self.merged {
            pb::ReplayOrder::MergedByTime
        } else {
            pb::ReplayOrder::Partition
        };
        pb::StreamReplayRequest {
            range: Some(self.range.range_from(began_ms)),
            filter: Some(self.range.filter()),
            partitions: self.range.partitions(),
            topic: self.range.topic,
            order: order.into(),
            speed: self.speed.unwrap_or_default(),
            limit: self.limit.map_or_default(Into::into),
            wait: self.wait,
            include_pending: self.include_pending,
            format: pb::ReplayFormat::Records.into(),
            resume_token,
        }
    }
}

/// Parses the value of `--resume`: the start time of the interrupted stream and the node's token. Relative times of the range count from this
/// start time, because the node refuses a token with another range. A token without a start time works for ranges without relative times.
fn resumed(text: &str) -> (i64, String) {
    let both = text
        .split_once(':')
        .and_then(|(began, token)| Some((began.parse().ok()?, token)));
    let (began_ms, token) = both.unwrap_or_else(|| (time::now_ms(), text));
    (began_ms, token.to_owned())
}

/// Returns the option that continues the stream, quoted for a shell, or an empty string if the node sent no token.
fn how_to_resume(began_ms: i64, token: &str) -> String {
    if token.is_empty() {
        return String::new();
    }
    format!("; continue with --resume '{began_ms}:{token}'")
}

#[derive(Serialize)]
struct Replayed {
    partition: i32,
    offset: i64,
    timestamp: i64,
    #[serde(flatten)]
    content: Content,
    /// Whether the record is held. Then `offset` is its schedule id, and `timestamp` its due time.
    pending: bool,
}

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    args: StreamArgs,
) -> anyhow::Result<ExitCode> {
    // In the API, a limit of 0 means no limit.
    if args.limit == Some(0) {
        output::note(format, "0 records");
        return Ok(ExitCode::SUCCESS);
    }
    let (began_ms, token) = resumed(args.resume.as_deref().unwrap_or_default());
    let mut request = args.into_request(began_ms, token);
    let channel = grpc::connect(admin, None).await?;
    let client = ReplayServiceClient::new(channel).max_decoding_message_size(usize::MAX);
    tokio::select! {
        ended = print(client, format, &mut request, began_ms) => ended?,
        _ = tokio::signal::ctrl_c() => {
            let how = how_to_resume(began_ms, &request.resume_token);
            output::note(format, &format!("interrupted{how}"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the records of a range, also across a change of a leader. With `--wait`, it reconnects after a restart of the node.
async fn print(
    mut client: ReplayServiceClient<Channel>,
    format: Format,
    request: &mut pb::StreamReplayRequest,
    began_ms: i64,
) -> anyhow::Result<()> {
    let answers = client.stream_replay(request.clone()).await;
    let mut answers = answers.map_err(grpc::to_error)?.into_inner();
    let (mut last_place, mut deadline) = (None, Instant::now());
    loop {
        let ended = print_answers(&mut answers, format, request).await?;
        let Some(mut status) = ended else {
            return Ok(());
        };
        let place = request.resume_token.clone();
        if last_place.as_ref() != Some(&place) {
            (last_place, deadline) = (Some(place), Instant::now() + LEADER_TIMEOUT);
        }
        let resumes = |status: &Status| {
            request.wait && is_outage(status) || lacks_leader(status) && Instant::now() < deadline
        };
        if resumes(&status) {
            output::warn(outage_warning(&status));
        }
        answers = loop {
            if !resumes(&status) {
                let how = how_to_resume(began_ms, &request.resume_token);
                bail!("{}{how}", status.message());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            match client.stream_replay(request.clone()).await {
                Ok(answers) => break answers.into_inner(),
                Err(again) => status = again,
            }
        };
    }
}

/// Prints the records of one stream, and stores its resume token in the request. Returns the error if the stream ended before the range.
async fn print_answers(
    answers: &mut Streaming<pb::StreamReplayResponse>,
    format: Format,
    request: &mut pb::StreamReplayRequest,
) -> anyhow::Result<Option<Status>> {
    loop {
        let answer = match answers.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => return Ok(Some(Status::unavailable("the stream ended"))),
            Err(status) => return Ok(Some(status)),
        };
        for record in &answer.records {
            let record = replayed(record);
            output::row(format, &record, &record.text())?;
        }
        request.resume_token = answer.resume_token;
        if answer.completed {
            output::note(format, &format!("{} records", answer.streamed));
            return Ok(None);
        }
    }
}

/// Returns whether the node is stopping or unreachable: the status is UNAVAILABLE, or the connection broke.
fn is_outage(status: &Status) -> bool {
    status.code() == Code::Unavailable || status.source().is_some()
}

fn lacks_leader(status: &Status) -> bool {
    let info = status.get_details_error_info();
    info.is_some_and(|info| info.reason == "NOT_LEADER")
}

/// Returns the warning for a stream that is resumed after this error.
fn outage_warning(status: &Status) -> &'static str {
    if lacks_leader(status) {
        "a partition has lost its leader; the stream continues with the next one"
    } else {
        "the node does not answer; waiting for it to start again"
    }
}

fn replayed(record: &pb::ReplayRecord) -> Replayed {
    let headers = record.headers.iter();
    let headers = headers.map(|header| (header.key.as_str(), header.value.as_deref()));
    Replayed {
        partition: record.partition,
        offset: record.offset,
        timestamp: time::millis(record.time.as_ref()),
        content: Content::new(
            record.key.as_deref().map(decoded_key).as_deref(),
            record.value.as_deref().map(decoded_value).as_deref(),
            headers,
        ),
        pending: record.pending,
    }
}

impl Replayed {
    fn text(&self) -> String {
        let at = output::local_time(self.timestamp);
        let key = self.content.key.as_deref().map(|key| format!("{key}: "));
        let key = key.unwrap_or_default();
        let value = self.content.value.as_deref().unwrap_or("(null)");
        let held = if self.pending { "held  " } else { "" };
        format!(
            "{}:{}  {at}  {held}{key}{value}",
            self.partition, self.offset
        )
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn the_warning_names_a_change_of_the_leader() {
        let details = ErrorDetails::with_error_info("NOT_LEADER", "chronos", []);
        let moved = Status::with_error_details(Code::Unavailable, "", details);
        assert!(outage_warning(&moved).contains("leader"));
        assert!(outage_warning(&Status::unavailable("")).contains("does not answer"));
    }

    #[test]
    fn what_is_printed_resumes() {
        let token = "11.0-ff,7-;.0a1b2c3d";
        let printed = how_to_resume(1_800_000_000_000, token);
        let (_, quoted) = printed.split_once("--resume ").unwrap();
        let given = quoted.trim_matches('\'');
        assert_eq!(resumed(given), (1_800_000_000_000, token.to_owned()));
        assert_eq!(resumed(token).1, token);
        assert_eq!(how_to_resume(1, ""), "");
    }
}
