//! Accepts cron rules as crontab, Quartz, Spring and Kubernetes write them, and refuses those about which they disagree.

/// The fields of a rule, for messages.
const FIELDS: &str = "[SECOND] MINUTE HOUR DAY MONTH WEEKDAY";
/// The name of each field, and its values.
const VALUES: [(&str, &str); 6] = [
    ("second", "0 to 59"),
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day", "1 to 31, L, LW, 15W"),
    ("month", "1 to 12, JAN to DEC"),
    ("weekday", "0 to 7, SUN to SAT, MON#1, FRI#L"),
];

/// Returns the zone of `CRON_TZ=` or `TZ=` at the beginning of a rule, and the rest of the rule.
pub(crate) fn split_zone(text: &str) -> (Option<&str>, &str) {
    let (first, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let is_zone = |name: &str| {
        ["CRON_TZ", "TZ"]
            .iter()
            .any(|n| n.eq_ignore_ascii_case(name))
    };
    match first.split_once('=') {
        Some((name, zone)) if is_zone(name) => {
            (Some(zone.trim_matches(['"', '\''])), rest.trim_start())
        }
        _ => (None, text),
    }
}

/// Refuses a list, range or step that lacks a value on one side. A stray space does that, and moves the other fields: `* /5 * * * *` would
/// be each second of each fifth minute. Unless it follows `*` or a range, `/5` is Quartz's spelling of `0/5`.
pub(crate) fn check_spaces(text: &str) -> Result<(), String> {
    let (_, text) = split_zone(text.trim());
    let is_path = |field: &str| {
        let name = field.strip_prefix('/');
        name.is_some_and(|name| name.starts_with(char::is_alphabetic))
    };
    let is_cut = |entry: &str, follows_range: bool| {
        entry.is_empty()
            || entry.starts_with('-')
            || entry.starts_with('/') && follows_range
            || entry.ends_with(['/', '-'])
    };
    let previous = std::iter::once("").chain(text.split_whitespace());
    let cut = (text.split_whitespace().zip(previous)).find(|(field, previous)| {
        !is_path(field)
            && (field.split(','))
                .any(|entry| is_cut(entry, *previous == "*" || previous.contains('-')))
    });
    match cut.map(|(field, _)| field) {
        Some(field) if !text.starts_with('@') => Err(format!(
            "has the field '{field}', which lacks a value; write lists, ranges and steps without spaces, as in 9,17 or 9-17 or */5"
        )),
        _ => Ok(()),
    }
}

/// Returns why a result of [`normalize`] is not valid. Names the first field that `is_valid` refuses by itself.
pub(crate) fn explain_invalid(text: &str, is_valid: impl Fn(&str) -> bool) -> String {
    let mut fields = text.split(' ').zip(VALUES).enumerate();
    let wrong = fields.find(|(at, (field, _))| {
        let alone: [&str; 6] = std::array::from_fn(|other| if other == *at { field } else { "*" });
        !is_valid(&alone.join(" "))
    });
    match wrong {
        Some((_, (field, (name, values)))) => format!(
            "is not valid: its {name} is '{field}'; allowed values: {values}, *, steps like */2, and lists of values and ranges from low to high, like 1,3-5"
        ),
        None => format!("is not valid; write {FIELDS}, as in 30 9 * * MON-FRI"),
    }
}

/// Returns a rule for croner: six fields.
pub(crate) fn normalize(text: &str) -> Result<String, String> {
    check_characters(text)?;
    let text = text.to_ascii_uppercase();
    let fields: Vec<&str> = text.split_whitespace().collect();
    let is_year = |field: &str| field.starts_with(|first: char| first.is_ascii_digit());
    let (has_seconds, six) = match *fields.as_slice() {
        [name] if name.starts_with('@') => return named(name),
        [minute, hour, day, month, weekday] => (false, ["0", minute, hour, day, month, weekday]),
        [_, _, _, _, _, _, year] if is_year(year) => {
            return Err("has a year; remove it, and set chronos-repeat-until".into());
        }
        [_, _, _, _, _, weekday, "*"] if weekday.split(',').any(has_number) => {
            return Err("has seven fields and a weekday number: 6 is Friday in Quartz, and Saturday in crontab; write names, as in MON-FRI".into());
        }
        [second, minute, hour, day, month, weekday]
        | [second, minute, hour, day, month, weekday, "*"] => {
            (true, [second, minute, hour, day, month, weekday])
        }
        _ => {
            let count = fields.len();
            return Err(format!(
                "has {count} fields; write {FIELDS}, without a command, or @every 90m"
            ));
        }
    };
    check(six, has_seconds)?;
    Ok(six
        .map(|field| if field == "?" { "*" } else { field })
        .join(" "))
}

/// Refuses what comes along when a rule is copied from a file or a page.
fn check_characters(text: &str) -> Result<(), String> {
    let is_foreign = |c: &char| !(c.is_ascii() || c.is_whitespace()) || "\"'`\\():".contains(*c);
    if let Some(c) = text.chars().find(is_foreign) {
        let code = u32::from(c);
        return Err(format!(
            "has the character '{c}' (U+{code:04X}); write only {FIELDS}, or @every 90m"
        ));
    }
    if text.split_whitespace().any(|field| field.starts_with('#')) {
        return Err("has a comment; remove it".into());
    }
    Ok(())
}

fn named(name: &str) -> Result<String, String> {
    let fields = match name {
        "@YEARLY" | "@ANNUALLY" => "0 0 0 1 1 *",
        "@MONTHLY" => "0 0 0 1 * *",
        "@WEEKLY" => "0 0 0 * * 0",
        "@DAILY" | "@MIDNIGHT" => "0 0 0 * * *",
        "@HOURLY" => "0 0 * * * *",
        _ => return Err("is not known; allowed names: @yearly, @monthly, @weekly, @daily, @hourly, and @every with a duration".into()),
    };
    Ok(fields.to_owned())
}

/// Returns whether an entry of the weekday field names a day by its number.
fn has_number(entry: &str) -> bool {
    let days = entry.split(['#', '/']).next().unwrap_or_default();
    days.contains(|c: char| c.is_ascii_digit())
}

fn check(fields: [&str; 6], has_seconds: bool) -> Result<(), String> {
    let [second, minute, hour, day, month, weekday] = fields;
    let is_any = |field: &str| field == "*" || field == "?";
    let has_open_step = |entry: &str| entry.contains('/') && !entry.contains(['*', '-']);
    let why = if [second, minute, hour, month]
        .iter()
        .any(|field| field.contains('?'))
    {
        return Err(format!(
            "has ? outside the day and the weekday; write {FIELDS}, without a year: remove the last field of a rule of EventBridge"
        ));
    } else if weekday.starts_with('/') || weekday.contains(['.', '=']) {
        return Err(format!(
            "has more than a rule; write {FIELDS}, without a command"
        ));
    } else if [second, minute, hour, day]
        .iter()
        .any(|field| field.contains('H'))
    {
        "has the H of Jenkins; write a number or *, and set chronos-repeat-jitter"
    } else if day.contains("L-") {
        "counts back from the last day, which is not supported; write L, or the number of a day"
    } else if !is_any(day) && !is_any(weekday) {
        "sets the day and the weekday, which means OR in crontab and AND in Spring; set only one, as in MON#1 for the first Monday"
    } else if day == "?" && weekday.split(',').any(has_number) {
        "has ? and a weekday number: 6 is Friday in Quartz, and Saturday in crontab; write names, as in MON-FRI"
    } else if weekday.contains('/') && (has_seconds || weekday.split(',').any(has_open_step)) {
        "has a step in the weekday, which schedulers count in different ways; write names, as in MON,WED,FRI"
    } else {
        return check_steps(fields);
    };
    Err(why.into())
}

/// Refuses `*/90` for minutes. It reads like every 90 minutes, but means each hour.
fn check_steps(fields: [&str; 6]) -> Result<(), String> {
    for (field, values) in fields.into_iter().zip([60, 60, 24, 31, 12, 7]) {
        let steps = field.split(',').filter_map(|entry| entry.split_once('/'));
        if let Some(step) = steps
            .filter_map(|(_, step)| step.parse::<u32>().ok())
            .find(|step| *step > values)
        {
            return Err(format!(
                "has the step {step} in a field of {values} values; for a longer interval, write @every, as in @every 90m"
            ));
        }
    }
    Ok(())
}
