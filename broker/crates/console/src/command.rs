//! Writes the `chronosctl` command of an action, so that it can be pasted into Bash whatever the names and values are.

use std::fmt::{self, Write};

use proto::admin::v1 as pb;

/// A longer command is not shown.
const BYTES_MAX: usize = 16 << 10;

/// A command line.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    name: &'static str,
    arguments: Vec<String>,
    options: Vec<String>,
    /// Whether an argument looks like an option.
    has_dash: bool,
    /// Why no command does the same as the action.
    obstacle: Option<&'static str>,
}

impl Command {
    /// Begins a command, such as `schedule cancel`.
    pub(crate) const fn new(name: &'static str) -> Self {
        Self {
            name,
            arguments: Vec::new(),
            options: Vec::new(),
            has_dash: false,
            obstacle: None,
        }
    }

    /// Makes the command a comment with a reason, if a condition holds.
    pub(crate) fn impossible_if(mut self, condition: bool, why: &'static str) -> Self {
        self.obstacle = self.obstacle.or(condition.then_some(why));
        self
    }

    /// Bash would cut a word at the byte 0, and the command would act on something else.
    fn check(self, word: &[u8]) -> Self {
        self.impossible_if(word.contains(&0), "an argument cannot have the byte 0")
    }

    pub(crate) fn argument(mut self, value: impl AsRef<[u8]>) -> Self {
        self.has_dash |= value.as_ref().starts_with(b"-");
        self.arguments.push(quote(value.as_ref()));
        self.check(value.as_ref())
    }

    pub(crate) fn flag(mut self, name: &str) -> Self {
        self.options.push(format!("--{name}"));
        self
    }

    pub(crate) fn option(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let separator = if value.as_ref().starts_with(b"-") {
            '='
        } else {
            ' '
        };
        self.options
            .push(format!("--{name}{separator}{}", quote(value.as_ref())));
        self.check(value.as_ref())
    }

    /// Adds an option for each value: none, one or several.
    pub(crate) fn options(self, name: &str, values: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        values
            .into_iter()
            .fold(self, |command, value| command.option(name, value))
    }

    pub(crate) fn headers<'a>(self, headers: impl IntoIterator<Item = &'a pb::Header>) -> Self {
        headers.into_iter().fold(self, |command, header| {
            let is_pair =
                header.value.is_some() && !header.key.is_empty() && !header.key.contains('=');
            command
                .option(
                    "header",
                    [header.key.as_bytes(), b"=", header.value()].concat(),
                )
                .impossible_if(!is_pair, "a header cannot be written as NAME=VALUE")
        })
    }
}

impl From<Command> for String {
    fn from(command: Command) -> Self {
        command.to_string()
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (arguments, options) = (self.arguments.as_slice(), self.options.as_slice());
        let words = if self.has_dash {
            [options, &["--".to_owned()], arguments].concat()
        } else {
            [arguments, options].concat()
        };
        if let Some(why) = self.obstacle {
            return write!(f, "# no command: {why}");
        }
        match words.join(" ") {
            words if words.len() > BYTES_MAX => write!(f, "# no command: it would be too long"),
            words => write!(f, "chronosctl {} {words}", self.name),
        }
    }
}

fn quote(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.:/,=+@".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && bytes.iter().all(is_plain) => text.to_owned(),
        Ok(text) if output::escape::line(text) == text => {
            format!("'{}'", text.replace('\'', r"'\''"))
        }
        _ => {
            let mut quoted = "$'".to_owned();
            for byte in bytes {
                // Writing to a String cannot fail.
                let _ = match byte {
                    b'\n' => write!(quoted, "\\n"),
                    b' '..=b'~' if !b"'\\!".contains(byte) => {
                        write!(quoted, "{}", char::from(*byte))
                    }
                    _ => write!(quoted, "\\x{byte:02x}"),
                };
            }
            quoted + "'"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_passes_each_value_on_as_it_is() {
        let all: Vec<u8> = (1..=255).collect();
        for value in [
            &b"plain"[..],
            b"",
            b"it's $(id) `id` \\ * ~",
            "ä\u{202e}".as_bytes(),
            b"a\nb",
            &all,
        ] {
            let script = format!("printf %s {}", quote(value));
            let printed = std::process::Command::new("bash")
                .args(["-c", &script])
                .output();
            assert_eq!(printed.unwrap().stdout, value, "{script}");
            assert!(!script.contains(char::is_control), "{script}");
        }
    }

    #[test]
    fn a_command_that_bash_would_change_is_a_comment() {
        let command = Command::new("group delete");
        assert!(
            command
                .clone()
                .argument("a\0b")
                .to_string()
                .starts_with('#')
        );
        assert!(command.option("key", "\0").to_string().starts_with('#'));
    }

    #[test]
    fn names_with_a_dash_do_not_become_options() {
        let command = Command::new("group seek")
            .argument("-g")
            .option("shift", "-5");
        assert_eq!(
            command.to_string(),
            "chronosctl group seek --shift=-5 -- -g"
        );
    }
}
