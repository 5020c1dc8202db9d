//! `chronosctl schedule list`.

use std::process::ExitCode;

use admin_client::{
    grpc::{self, Channel},
    record_headers::{REPEAT, SCHEDULE_KEY},
};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{
    Client, Filter,
    progress::Progress,
    search::{Listed, search},
    shown::{Due, base64, decoded, short, text},
};
use crate::commands::record_content::{ContentFilter, check_complete};

/// The records that a page checks for a key or a header.
const FILTERED_PAGE: usize = 1_000;
/// With more matches, pages soon find the first ones.
const RARE_MATCHES_MAX: usize = 50_000;

#[derive(Serialize)]
struct Row {
    partition: i32,
    schedule_id: i64,
    /// Tables have the column only if a record has a schedule key.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key_base64: Option<String>,
    due: String,
    /// Milliseconds since the epoch, in JSON and YAML only.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_ms: Option<i64>,
    due_in: String,
    key: Option<String>,
    value_bytes: i64,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// Whether the record is an occurrence of a schedule, in JSON and YAML only.
    #[serde(skip_serializing_if = "Option::is_none")]
    recurring: Option<bool>,
    /// Why the record is set aside.
    #[serde(skip_serializing_if = "Option::is_none")]
    set_aside: Option<String>,
}

fn schedule_key(message: &pb::ScheduledMessage) -> Option<&[u8]> {
    let header = message.headers.iter().rfind(|it| it.key == SCHEDULE_KEY);
    header?.value.as_deref()
}

/// Returns the first records that match, and whether there may be more.
async fn list(
    mut client: Client,
    channel: &Channel,
    filter: pb::ScheduleFilter,
    limit: usize,
) -> anyhow::Result<Listed> {
    let mut may_search = filter.key.is_some() || filter.header.is_some();
    let (mut progress, mut rows) = (Progress::begin(), Vec::new());
    let mut page_token = String::new();
    while rows.len() < limit {
        let request = pb::ListScheduledMessagesRequest {
            filter: Some(filter.clone()),
            page_size: i32::try_from(if may_search {
                limit.max(FILTERED_PAGE)
            } else {
                limit - rows.len()
            })
            .unwrap_or(i32::MAX),
            page_token,
            with_values: true,
        };
        let page = client
            .list_scheduled_messages(request)
            .await
            .map_err(grpc::to_error)?;
        let page = page.into_inner();
        // Pages go by due time, so each reads many HOLD frames. If matches are rare, one pass over the log is faster.
        if may_search && page.messages.is_empty() && !page.next_page_token.is_empty() {
            match search(
                client.clone(),
                channel,
                filter.clone(),
                ContentFilter::default(),
                limit,
                RARE_MATCHES_MAX,
            )
            .await
            {
                Ok(listed) if listed.problem.is_none() => return Ok(listed),
                // Pages also work behind damage. They meet any other error again.
                _ => may_search = false,
            }
        }
        rows.extend(page.messages);
        progress.show(&format!("{} records are read", rows.len()));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let has_more = rows.len() > limit || !page_token.is_empty();
    rows.truncate(limit);
    Ok(Listed {
        messages: rows,
        has_more,
        problem: None,
    })
}

pub(super) async fn run(
    client: Client,
    channel: &Channel,
    format: Format,
    (filter, content): (Filter, ContentFilter),
    limit: usize,
) -> anyhow::Result<ExitCode> {
    let (filter, has_matcher) = (filter.into_message(), content.matcher()?.is_some());
    let listed = if has_matcher {
        search(client, channel, filter, content, limit, usize::MAX).await?
    } else {
        list(client, channel, filter, limit).await?
    };
    let mut rows: Vec<_> = listed
        .messages
        .into_iter()
        .map(decoded)
        .map(|message| (Due::of(&message), message))
        .map(|(due, message)| Row {
            partition: message.partition,
            schedule_id: message.schedule_id,
            schedule_key: schedule_key(&message).map(text),
            schedule_key_base64: base64(format, schedule_key(&message)),
            due: due.at,
            due_ms: due.ms.filter(|_| !format.is_for_people()),
            due_in: due.relative,
            key: message.key.as_deref().map(|key| short(format, key)),
            value_bytes: message.value_bytes,
            value: message.value.as_deref().map(|value| short(format, value)),
            key_base64: base64(format, message.key.as_deref()),
            value_base64: base64(format, message.value.as_deref()),
            recurring: (!format.is_for_people())
                .then(|| message.headers.iter().any(|header| header.key == REPEAT)),
            set_aside: Some(message.set_aside_reason.clone()).filter(|why| !why.is_empty()),
        })
        .collect();
    if format.is_for_people() && rows.iter().any(|row| row.schedule_key.is_some()) {
        for row in &mut rows {
            row.schedule_key.get_or_insert_default();
        }
    }
    if format.is_for_people() && rows.iter().any(|row| row.set_aside.is_some()) {
        for row in &mut rows {
            // The first row decides which columns a table has.
            if !row.set_aside.get_or_insert_default().is_empty() {
                (row.due, row.due_in) = ("never".to_owned(), String::new());
            }
        }
    }
    output::rows(format, &rows)?;
    if listed.has_more {
        output::warn("there are more records: show them with a larger -n");
    }
    check_complete(listed.problem).map(|()| ExitCode::SUCCESS)
}
