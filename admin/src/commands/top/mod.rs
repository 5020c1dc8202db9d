//! `chronosctl top`: shows a live view of a node.

mod metrics;
mod screen;
mod share;

use std::{
    io::{ErrorKind, IsTerminal, stdout},
    process::ExitCode,
    time::Duration,
};

use admin_client::{
    address::{self, HTTP_PORT},
    command_config::{Api, Login},
    endpoint::Endpoint,
    grpc::{self, Channel},
    time::span,
    wire,
};
use anyhow::{Context, anyhow, bail};
use clap::Args;
use proto::admin::v1::{self as pb, schedule_service_client::ScheduleServiceClient};
use security::acl::{Operation, Resource};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout},
};

use self::{
    metrics::Page,
    screen::{Moment, draw},
    share::ShareGroups,
};
use crate::stop_requests::StopRequests;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Switches the terminal to its alternate screen, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
const CLEAR: &str = "\x1b[H\x1b[J";

/// The options of `chronosctl top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Address of the node's metrics [default: port 9644 on the host of the admin API]
    #[arg(long, env = "CHRONOS_HTTP", value_name = "HOST:PORT")]
    http: Option<String>,
    /// Time between two updates
    #[arg(short, long, default_value = "1s", value_name = "SPAN", allow_hyphen_values = true, value_parser = span)]
    interval: Duration,
    /// Stop after this many updates
    #[arg(short = 'n', long)]
    limit: Option<usize>,
}

pub(super) async fn run(admin: &Endpoint, args: TopArgs) -> anyhow::Result<ExitCode> {
    let interval = args.interval.max(Duration::from_millis(100));
    // An empty environment variable counts as unset.
    let http = match args.http.filter(|address| !address.is_empty()) {
        Some(typed) => address::complete(&typed, HTTP_PORT)?,
        None => address::with_port(admin.address(), HTTP_PORT),
    };
    let http = admin.with_api(Api::Http, &http);
    // Without the admin API, the view has everything except due times and the table of share groups.
    let channel = grpc::connect(admin, Some(TIMEOUT)).await.ok();
    let mut before = moment(&http, channel.as_ref()).await?;
    let mut since = Instant::now();
    let mut stop = StopRequests::new(false)?;
    let is_live = stdout().is_terminal();
    if is_live {
        output::bytes(ENTER.as_bytes());
    }
    let mut shown = 0;
    let ended = loop {
        if args.limit.is_some_and(|limit| shown >= limit) {
            break Ok(());
        }
        let next = Box::pin(async {
            tokio::time::sleep(interval).await;
            moment(&http, channel.as_ref()).await
        });
        let now = tokio::select! {
            now = next => now,
            () = stop.next() => break Ok(()),
        };
        let now = match now {
            Ok(now) => now,
            Err(error) => break Err(error),
        };
        let text = draw(http.address(), &now, &before, since.elapsed().as_secs_f64());
        let clear = if is_live { CLEAR } else { "" };
        output::bytes(format!("{clear}{}\n", output::escape::lines(&text)).as_bytes());
        (before, since) = (now, Instant::now());
        shown += 1;
    };
    if is_live {
        output::bytes(LEAVE.as_bytes());
    }
    ended.map(|()| ExitCode::SUCCESS)
}

async fn moment(http: &Endpoint, channel: Option<&Channel>) -> anyhow::Result<Moment> {
    // A delay after reading the metrics would distort the rates.
    let share = match channel {
        None => ShareGroups::default(),
        Some(channel) => share::read(channel.clone()).await,
    };
    let page = timeout(TIMEOUT, get(http, "/metrics")).await;
    let page = page.with_context(|| format!("no metrics from {http} within {TIMEOUT:?}"))??;
    let page = Page::read(&page);
    let stats = match channel {
        None => None,
        Some(channel) => {
            let mut client = ScheduleServiceClient::new(channel.clone());
            let stats = client.get_schedule_stats(pb::GetScheduleStatsRequest::default());
            stats.await.ok().map(tonic::Response::into_inner)
        }
    };
    let groups = page.by("chronos_group_lag_offsets", "group", None);
    let mut lags: Vec<(String, f64)> = groups.into_iter().filter(|(_, lag)| *lag > 0.0).collect();
    lags.retain(|(id, _)| share.groups.iter().all(|group| group.id != *id));
    lags.sort_by(|a, b| b.1.total_cmp(&a.1));
    Ok(Moment {
        page,
        stats,
        lags,
        share,
    })
}

/// Fetches a page over HTTP. Supports only as much of HTTP/1.1 as the node uses.
async fn get(http: &Endpoint, path: &str) -> anyhow::Result<String> {
    let authorization = http.login().map(Login::authorization).transpose()?;
    let authorization = authorization.map_or_default(|value| format!("Authorization: {value}\r\n"));
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {http}\r\n{authorization}Connection: close\r\n\r\n");
    let mut stream = http.connect().await?;
    let mut answer = Vec::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        stream.read_to_end(&mut answer).await
    };
    let ended = exchange.await;
    let answer = String::from_utf8_lossy(&answer);
    let Some((head, body)) = answer.split_once("\r\n\r\n") else {
        let cause = http.diagnose_tls().await;
        return Err(cause.unwrap_or_else(|| anyhow!("{http} does not speak HTTP")));
    };
    match head.split_whitespace().nth(1).unwrap_or("none") {
        "200" => {}
        "401" => return Err(http.login_refused(body.lines().next().unwrap_or("HTTP status 401"))),
        "403" => return Err(wire::denied(Operation::Describe, Resource::CLUSTER)),
        status => bail!("{http}{path} returned HTTP status {status}"),
    }
    // Many servers close a connection without ending TLS first.
    if let Some(error) = ended
        .err()
        .filter(|error| error.kind() != ErrorKind::UnexpectedEof)
    {
        return Err(error).with_context(|| format!("cannot read {http}{path}"));
    }
    let is_chunked = head
        .to_ascii_lowercase()
        .contains("transfer-encoding: chunked");
    if is_chunked {
        return Ok(unchunked(body));
    }
    Ok(body.to_owned())
}

fn unchunked(mut body: &str) -> String {
    let mut text = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        let Some(chunk) = rest.get(..size).filter(|chunk| !chunk.is_empty()) else {
            break;
        };
        text.push_str(chunk);
        body = rest.get(size + 2..).unwrap_or_default();
    }
    text
}
