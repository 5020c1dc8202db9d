//! Formats numbers for people.

use output::size::scaled;
pub(crate) use output::size::{bytes, count, float};

/// Returns a number with its noun: `1 record`, `2 records`.
pub(crate) fn counted(number: impl TryInto<i64>, noun: &str) -> String {
    let number = count(number);
    let plural = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Returns a short number: `1.2k`.
pub(crate) fn short(number: f64) -> String {
    scaled(number, ["", "k", "M", "G", "T"])
}

pub(crate) fn per_second(rate: f64) -> String {
    format!("{}/s", short(rate))
}

pub(crate) fn bytes_per_second(rate: f64) -> String {
    scaled(rate.round(), [" B/s", " kB/s", " MB/s", " GB/s", " TB/s"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_or_scaled() {
        assert_eq!(
            [0, 999, -1_000, 1_234_567].map(count),
            ["0", "999", "-1,000", "1,234,567"]
        );
        assert_eq!(
            [0, 999, 1_260, 999_600].map(bytes),
            ["0 B", "999 B", "1.3 kB", "1 MB"]
        );
        assert_eq!(
            [0.04, 0.26, 120.4].map(per_second),
            ["0/s", "0.3/s", "120/s"]
        );
    }
}
