//! Keeps users' text from acting as commands of a terminal: its control characters are printed as escapes.

use std::{borrow::Cow, fmt::Write};

/// Escapes all control characters, so that a name or value stays on its line.
pub fn line(text: &str) -> Cow<'_, str> {
    all_but(text, &[])
}

/// Escapes control characters except line breaks and tabs. JSON stays JSON with the same meaning.
pub fn lines(text: &str) -> Cow<'_, str> {
    all_but(text, &['\n', '\t'])
}

fn all_but<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    // These break the line, or change the direction of all text behind them.
    let is_layout = |c: char| matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_escaped = |c: char| (c.is_control() || is_layout(c)) && !kept.contains(&c);
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        match c {
            _ if !is_escaped(c) => escaped.push(c),
            '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
            _ => {
                // Writing to a String cannot fail.
                let _ = write!(escaped, "\\u{:04x}", u32::from(c));
            }
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn no_control_character_is_left_and_json_keeps_its_meaning() {
        let text = "a\x1b]0;title\x07\r\n\u{9b}\x7f\u{202e}ä";
        assert_eq!(line(text), r"a\u001b]0;title\u0007\r\n\u009b\u007f\u202eä");
        assert_eq!(lines("a\n\tb\r"), "a\n\tb\\r");
        let json = json!({ text: text });
        let printed = lines(&json.to_string()).into_owned();
        assert!(!printed.contains(char::is_control), "{printed:?}");
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), json);
    }
}
