//! Prints what the node has done with a produced record.

use std::time::Duration;

use admin_client::{
    producer::Ack,
    record_headers::{DELIVER_AFTER, DELIVER_AT, DELIVER_SPREAD, PREFIX, REPEAT},
    time::{is_in_future, span},
};
use common::effect::Effect;
use output::Format;
use serde::Serialize;

use super::ProduceArgs;

#[derive(Serialize)]
struct Produced<'a> {
    topic: &'a str,
    partition: i32,
    /// The record's offset; for a held one, its schedule id.
    offset: i64,
    /// Whether the record waits for its time. Without an effect, this is what its headers ask for.
    held: bool,
    /// Absent if the broker does not say it.
    effect: Option<&'static str>,
}

pub(super) fn print(format: Format, args: &ProduceArgs, ack: Ack) -> anyhow::Result<()> {
    let Ack {
        partition,
        offset,
        effect,
    } = ack;
    let has_commands = args.header.iter().any(|(name, _)| name.starts_with(PREFIX));
    let what = match effect {
        None | Some(Effect::Delivered) if !has_commands => format!("offset {offset}"),
        None => format!("acked, offset {offset}"),
        Some(Effect::Delivered) => format!("delivered, offset {offset}"),
        Some(Effect::Held) => format!("held, schedule id {offset}"),
        Some(Effect::SetAside) => {
            format!("set aside because of an invalid header, schedule id {offset}")
        }
        Some(Effect::Duplicate) => {
            "duplicate: its message id is known, so nothing has changed".to_owned()
        }
        Some(Effect::Dropped) => "dropped: it cannot be delivered by its deadline".to_owned(),
        Some(Effect::Ended) => "dropped: the schedule has reached its count or its end".to_owned(),
        Some(Effect::Replaced) => "replaced by a later line with the same schedule key".to_owned(),
        Some(Effect::Cancelled) => "cancelled a held record".to_owned(),
        Some(Effect::NotFound) => {
            "cancelled nothing: this partition holds no such record".to_owned()
        }
    };
    let produced = Produced {
        topic: &args.topic,
        partition,
        offset,
        held: effect.map_or_else(|| asks_to_hold(args), |effect| effect == Effect::Held),
        effect: effect.map(Effect::name),
    };
    output::row(
        format,
        &produced,
        &format!("{}[{partition}] {what}", args.topic),
    )
}

fn asks_to_hold(args: &ProduceArgs) -> bool {
    args.header.iter().any(|(name, value)| {
        let value = std::str::from_utf8(value).unwrap_or_default();
        match name.as_str() {
            DELIVER_AT => is_in_future(value),
            DELIVER_AFTER | DELIVER_SPREAD => {
                value.parse() != Ok(0) && span(value).ok() != Some(Duration::ZERO)
            }
            name => name == REPEAT,
        }
    })
}
