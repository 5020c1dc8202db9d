//! The setting `ssl.principal.mapping.rules`. Source: Apache Kafka, `SslPrincipalMapper`.

use std::str::FromStr;

use regex::{Captures, Regex};

/// Rules that turn the subject of a certificate into the name of a user. The first rule that matches decides.
#[derive(Clone, Debug)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The user is the subject.
    Default,
    /// `RULE:pattern/replacement/`, optionally followed by `L` or `U`.
    Replace {
        whole: Regex,
        pattern: Regex,
        replacement: String,
        case: fn(&str) -> String,
    },
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl FromStr for PrincipalRules {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text;
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if rest.is_empty() {
                return Ok(if rules.is_empty() {
                    Self::default()
                } else {
                    Self(rules)
                });
            }
            let (rule, after) = parse_rule(rest)?;
            rules.push(rule);
            rest = after;
        }
    }
}

/// Parses the first rule. Returns it, and the text behind it.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    let malformed = || {
        format!(
            "'{text}' is not a rule; allowed values: DEFAULT and RULE:pattern/replacement/, optionally followed by L or U"
        )
    };
    let up_to_comma = |text| str::split_once(text, ',').unwrap_or((text, ""));
    let Some(rule) = text.strip_prefix("RULE:") else {
        let (word, rest) = up_to_comma(text);
        return (word.trim() == "DEFAULT")
            .then_some((Rule::Default, rest))
            .ok_or_else(malformed);
    };
    let (pattern, rest) = up_to_slash(rule).ok_or_else(malformed)?;
    let (replacement, rest) = up_to_slash(rest).ok_or_else(malformed)?;
    let (flag, rest) = up_to_comma(rest);
    let case: fn(&str) -> String = match flag.trim() {
        "" => str::to_owned,
        "L" => str::to_lowercase,
        "U" => str::to_uppercase,
        _ => return Err(malformed()),
    };
    let compile = |regex: &str| {
        Regex::new(regex).map_err(|error| {
            let error = error.to_string();
            let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("the pattern of the rule 'RULE:{pattern}/{replacement}/{flag}' is not supported: {why}")
        })
    };
    let rule = Rule::Replace {
        pattern: compile(pattern)?,
        whole: compile(&format!("^(?:{pattern})$"))?,
        replacement: replacement.into(),
        case,
    };
    Ok((rule, rest))
}

/// Splits a text at its first slash without a backslash in front.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

impl PrincipalRules {
    /// Returns the user for a subject; `None` if no rule matches.
    pub(super) fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace {
                whole,
                pattern,
                replacement,
                case,
            } => whole.is_match(subject).then(|| {
                case(
                    &pattern
                        .replace_all(subject, |groups: &Captures<'_>| expand(replacement, groups)),
                )
            }),
        })
    }
}

/// Fills in `$1` and `${name}` as Java does. A reference to a group that the pattern does not have stays as it is.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let mut expanded = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        match c {
            '\\' => expanded.extend(chars.next()),
            '$' if let Some((text, after)) = reference(rest, groups) => {
                expanded.push_str(text);
                chars = after.chars();
            }
            c => expanded.push(c),
        }
    }
    expanded
}

/// Returns the text of the group that `text` begins with, and what follows the reference.
fn reference<'a, 't>(text: &'t str, groups: &Captures<'a>) -> Option<(&'a str, &'t str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (name, rest) = named.split_once('}')?;
        return Some((groups.name(name).map_or("", |group| group.as_str()), rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|len| {
        let (number, rest) = text.split_at(len);
        let number = number
            .parse()
            .ok()
            .filter(|number| *number < groups.len())?;
        Some((groups.get(number).map_or("", |group| group.as_str()), rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_names_the_user() {
        let rules = r"RULE:^CN=(.*?),OU=Service.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=.*$/$1@$2_$3/U,,RULE:^CN=a\/(b)$/x\/$1/";
        let rules: PrincipalRules = rules.parse().unwrap();
        for (subject, user) in [
            ("CN=App,OU=ServiceUsers,O=x", Some("app")),
            ("CN=Duke,OU=Java,O=Sun", Some("DUKE@JAVA_$3")),
            ("CN=a/b", Some("x/b")),
            ("OU=x,CN=a/b", None),
        ] {
            assert_eq!(rules.apply(subject).as_deref(), user, "{subject}");
        }
        let rules: PrincipalRules = "RULE:CN=(a)/$1/,DEFAULT".parse().unwrap();
        assert_eq!(rules.apply("CN=a,O=b").unwrap(), "CN=a,O=b");
    }

    #[test]
    fn a_bad_rule_is_quoted() {
        for rule in [
            "default",
            "RULE:a/b",
            "RULE:a/b/X",
            "RULE:^CN=(?!admin)(.*)$/$1/",
        ] {
            let why = rule.parse::<PrincipalRules>().unwrap_err();
            assert!(why.contains(rule), "{why}");
        }
    }
}
