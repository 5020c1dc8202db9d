//! Says how long the records of a share group wait between their tries.

use admin_client::time::spoken;
use common::work_queue::Waits;
use output::Format;

use crate::commands::settings::SettingRow;

/// The most waits that are listed.
const LISTED_MAX: usize = 12;

/// Prints the waits that follow from the settings of a group. Warns if its longest wait shortens some.
pub(super) fn print(format: Format, rows: &[SettingRow]) {
    let Some((waits, tries)) = read(rows).filter(|(waits, _)| waits.first_ms > 0.0) else {
        return;
    };
    output::note(format, &list(waits, tries));
    if let Some(warning) = cap(waits, tries) {
        output::warn(&warning);
    }
}

/// Returns the waits, and the number of tries.
fn read(rows: &[SettingRow]) -> Option<(Waits, i32)> {
    let text = |name: &str| {
        Some(
            rows.iter()
                .find(|row| row.setting == name)?
                .value
                .as_ref()?
                .trim(),
        )
    };
    let waits = Waits {
        first_ms: text("chronos.share.retry.backoff.ms")?.parse().ok()?,
        max_ms: text("chronos.share.retry.backoff.max.ms")?.parse().ok()?,
        multiplier: text("chronos.share.retry.backoff.multiplier")?
            .parse()
            .ok()?,
    };
    Some((waits, text("share.delivery.count.limit")?.parse().ok()?))
}

#[expect(clippy::cast_possible_truncation, reason = "a wait has at most 7 days")]
fn span(ms: f64) -> String {
    match ms as i64 {
        ms @ ..1_000 => format!("{ms}ms"),
        ms => spoken(ms),
    }
}

fn list(waits: Waits, tries: i32) -> String {
    let mut spans = (1..tries).map(|failures| span(waits.after_ms(failures)));
    let listed: Vec<_> = spans.by_ref().take(LISTED_MAX).collect();
    let more = spans.next().map_or("", |_| ", ...");
    format!(
        "the waits between the {tries} tries are about {}{more}",
        listed.join(", ")
    )
}

fn cap(waits: Waits, tries: i32) -> Option<String> {
    let failures = (1..tries).find(|failures| waits.uncapped_ms(*failures) > waits.longest_ms())?;
    Some(format!(
        "the waits stop growing at {}, from the one before try {} on; --max-backoff sets that limit, up to 7d",
        span(waits.longest_ms()),
        failures + 1
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capped_wait_is_named() {
        const DAY_MS: f64 = 86_400_000.0;
        let mut waits = Waits {
            first_ms: DAY_MS,
            max_ms: 7.0 * DAY_MS,
            multiplier: 3.0,
        };
        assert_eq!(cap(waits, 3), None);
        assert!(cap(waits, 4).unwrap().contains("before try 4"));
        assert_eq!(list(waits, 4).matches(", ").count(), 2);
        waits.max_ms = 3_600_000.0;
        assert!(cap(waits, 3).unwrap().contains("before try 3"));
    }
}
