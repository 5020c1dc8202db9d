//! Reads the pull job that the settings define.

use common::{header_values::time_ms, record_defaults::check_delay};

use crate::{
    ConfigError, ForwardOptions, InvalidOption, Loaded, PullOptions,
    forward::{client_settings, list},
    forward_options::{EARLIEST, LATEST},
};

const AFTER: &str = "pull.after.ms";
const TOMBSTONES: &str = "pull.tombstones";
const WAIT_FOR_INBOX: &str = "pull.wait.for.inbox";

pub(super) fn job(l: &Loaded) -> Result<Option<(String, ForwardOptions)>, ConfigError> {
    let inbox = l.text("pull.inbox");
    let start = l.given("pull.start").map(|text| match text {
        "latest" => Ok(LATEST),
        "earliest" => Ok(EARLIEST),
        _ => time_ms(text.as_bytes()).ok_or_else(|| {
            l.invalid(
                "pull.start",
                "allowed values: latest, earliest, epoch milliseconds, or RFC 3339 with offset",
            )
        }),
    });
    let drops_overdue = l.given("pull.overdue").map(|text| match text {
        "deliver" | "drop" => Ok(text == "drop"),
        _ => Err(l.invalid("pull.overdue", "allowed values: deliver, drop")),
    });
    let waits_for_inbox = l.given(WAIT_FOR_INBOX).map(|text| {
        let parsed = text.to_ascii_lowercase().parse();
        parsed.map_err(|_| l.invalid(WAIT_FOR_INBOX, "allowed values: true, false"))
    });
    let stores_tombstones = l.given(TOMBSTONES).map(|text| match text {
        "store" | "drop" => Ok(text == "store"),
        _ => Err(l.invalid(TOMBSTONES, "allowed values: store, drop")),
    });
    let after_ms = l.number(AFTER)?;
    check_delay(after_ms, l.number("schedule.max.delay.ms")?)
        .map_err(|why| l.invalid(AFTER, &why))?;
    let options = ForwardOptions {
        bootstrap_servers: list(l.text("pull.bootstrap.servers")).join(","),
        client_settings: client_settings(l.text("pull.client")),
        pull: Some(PullOptions {
            inbox: inbox.to_owned(),
            topic: l.given("pull.topic").unwrap_or(inbox).to_owned(),
            back: l.flag("pull.back")?,
            start: start.transpose()?,
            drops_overdue: drops_overdue.transpose()?,
            waits_for_inbox: waits_for_inbox.transpose()?,
            after_ms: Some(after_ms).filter(|ms| *ms != 0),
            stores_tombstones: stores_tombstones.transpose()?,
            key_is_schedule_key: l.flag("pull.key.is.schedule.key")?,
            has_scheduler_headers: l.flag("pull.scheduler.headers")?,
        }),
        topic_prefix: l.text("pull.prefix").to_owned(),
        dead_letter_topic: l.text("pull.dead.letter.topic").to_owned(),
        at_least_once: l.flag("pull.at.least.once")?,
        ..ForwardOptions::default()
    };
    options
        .check_client_settings()
        .map_err(|why| l.invalid_hidden("pull.client", &why))?;
    if inbox.is_empty() && options.bootstrap_servers.is_empty() {
        return Ok(None);
    }
    options.check().map_err(|InvalidOption { field, why }| {
        let key = match field {
            "bootstrap_servers" => "pull.bootstrap.servers",
            "topic_prefix" => "pull.prefix",
            "dead_letter_topic" => "pull.dead.letter.topic",
            "pull.scheduler_headers" => "pull.scheduler.headers",
            "pull.after_ms" => AFTER,
            "pull.store_tombstones" => TOMBSTONES,
            key => key,
        };
        l.invalid(key, &why)
    })?;
    let id = l.given("pull.job").unwrap_or(inbox);
    if !ForwardOptions::is_job_id(id) {
        return Err(l.invalid(
            "pull.job",
            "must have up to 100 letters, digits, '.', '_' and '-'",
        ));
    }
    Ok(Some((id.to_owned(), options)))
}
