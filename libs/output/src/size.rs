//! Shows counts and sizes to people, and reads rates as they type them.

/// Returns a number with separators: `1,234,567`.
pub fn count(number: impl TryInto<i64>) -> String {
    let number = number.try_into().unwrap_or(i64::MAX);
    let mut text = number.to_string();
    let digits = number.unsigned_abs().to_string().len();
    for group in 1..=(digits - 1) / 3 {
        text.insert(text.len() + 1 - 4 * group, ',');
    }
    text
}

/// Returns at most three digits, and the unit that fits them.
pub fn scaled(mut amount: f64, units: [&str; 5]) -> String {
    let mut larger = units.into_iter();
    let mut unit = larger.next().unwrap_or_default();
    while amount >= 999.5
        && let Some(next) = larger.next()
    {
        (amount, unit) = (amount / 1_000.0, next);
    }
    let digits = format!("{amount:.*}", usize::from(amount < 99.95));
    format!("{}{unit}", digits.trim_end_matches(".0"))
}

/// Converts a number to be shown with a few digits.
#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
pub fn float(number: impl TryInto<i64>) -> f64 {
    number.try_into().unwrap_or(i64::MAX) as f64
}

/// Returns a size: `1.2 GB`.
pub fn bytes(number: impl TryInto<i64>) -> String {
    scaled(float(number), [" B", " kB", " MB", " GB", " TB"])
}

/// Reads bytes per second: `50000000`, `50M`, `50 MB/s`, `1.5GiB`.
pub fn rate(text: &str) -> Result<i64, String> {
    let wrong = || "write bytes per second, such as 500kB, 50MB or 1GiB".to_owned();
    let size = text.trim().trim_end_matches("/s");
    let (number, unit) = size.split_at(size.find(char::is_alphabetic).unwrap_or(size.len()));
    let factor = match unit.to_ascii_lowercase().trim_end_matches('b') {
        // Such a unit may mean bits.
        _ if unit.ends_with('b') && unit.starts_with(char::is_uppercase) => return Err(wrong()),
        "" => 1.0,
        "k" => 1e3,
        "m" => 1e6,
        "g" => 1e9,
        "ki" => float(1 << 10),
        "mi" => float(1 << 20),
        "gi" => float(1 << 30),
        _ => return Err(wrong()),
    };
    let number: f64 = number.trim().parse().map_err(|_| wrong())?;
    let rate = format!("{:.0}", number * factor).parse().ok();
    rate.filter(|rate| *rate > 0).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_read_in_bytes_or_refused() {
        for text in ["50000000", "50M", "50mb", " 50 MB/s ", "0.05GB"] {
            assert_eq!(rate(text), Ok(50_000_000), "{text}");
        }
        assert_eq!(rate("1.5KiB"), Ok(1_536));
        for wrong in [
            "", "0", "-5MB", "50Mb", "50Mbit", "50MB/h", "1,5M", "fast", "1e99",
        ] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }
}
