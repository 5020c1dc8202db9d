//! Writes cells of CSV that a spreadsheet reads as text: not as a formula, a number, a date or a truth value.

/// Words that numbers, times and dates have, apart from the names of months.
const WORDS_OF_NUMBERS: [&str; 7] = ["e", "t", "z", "a", "p", "am", "pm"];
const MONTHS: &str =
    "january february march april may june july august september october november december";

/// Returns a cell with a user's text. An apostrophe comes before whatever a spreadsheet would convert.
pub(crate) fn text(text: &str) -> String {
    let mut cell = String::from(if is_converted(text) { "\"'" } else { "\"" });
    let mut can_begin = cell.len() == 1;
    for c in text.chars() {
        if can_begin && "=+-@＝＋－＠".contains(c) {
            cell.push('\'');
        }
        if c == '"' {
            cell.push('"');
        }
        cell.push(c);
        // A spreadsheet that splits at another separator must not find a formula either.
        can_begin =
            ";\t\r\n".contains(c) || can_begin && (c.is_whitespace() || c.is_control() || c == '"');
    }
    cell + "\""
}

/// Returns whether a spreadsheet may read a text as a value of another type, or drop its first character.
fn is_converted(text: &str) -> bool {
    let lower = text.trim().to_lowercase();
    let is_of_number = |word: &str| {
        word.is_empty()
            || WORDS_OF_NUMBERS.contains(&word)
            || word.len() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(word))
    };
    let is_number = lower.contains(char::is_numeric)
        && !lower.starts_with(['{', '['])
        && lower.split(|c: char| !c.is_alphabetic()).all(is_of_number);
    // Errors such as #N/A are values, too.
    is_number || lower.starts_with(['\'', '#']) || lower == "true" || lower == "false"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_becomes_a_formula() {
        for (typed, expected) in [
            ("=1+1", "'=1+1"),
            (" \t@a", " \t'@a"),
            ("b;-1\n+2", "b;'-1\n'+2"),
            ("a;\"=b", "a;\"\"'=b"),
            ("a-b", "a-b"),
        ] {
            assert_eq!(text(typed), format!("\"{expected}\""));
        }
    }

    #[test]
    fn only_text_that_looks_like_another_type_gets_an_apostrophe() {
        let converted = "007|1/2|-5|1E5|89014103211118510720|50%|$5|(5)|9:30 PM|SEPT2|1-Mar|2027-01-31T09:00Z|TRUE|#N/A|'a";
        for typed in converted.split('|') {
            assert_eq!(text(typed), format!("\"'{typed}\""));
        }
        for typed in ["", "customer-42", "3fa85f64-5717", "[1,2]", "May", "Zoë"] {
            assert_eq!(text(typed), format!("\"{typed}\""));
        }
    }
}
