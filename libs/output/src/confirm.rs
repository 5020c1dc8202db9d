//! Asks for a confirmation before a command deletes more than its options name.

use std::io::{self, BufRead, IsTerminal, Write};

use anyhow::ensure;

/// Returns whether a person can answer: scripts have no terminal as standard input.
pub fn is_possible() -> bool {
    io::stdin().is_terminal()
}

/// Asks a question, and fails unless the answer is yes.
pub fn or_stop(question: &str) -> anyhow::Result<()> {
    let is_sure = ask(question, io::stdin().lock(), io::stderr().lock())?;
    ensure!(is_sure, "nothing was changed");
    Ok(())
}

fn ask(question: &str, mut input: impl BufRead, mut output: impl Write) -> io::Result<bool> {
    write!(output, "{question} [y/N] ")?;
    output.flush()?;
    let mut answer = String::new();
    input.read_line(&mut answer)?;
    let answer = answer.trim().to_ascii_lowercase();
    Ok(matches!(answer.as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_goes_on() {
        for (answer, goes_on) in [("y\n", true), ("Yes\r\n", true), ("\n", false), ("", false)] {
            let mut shown = Vec::new();
            let is_sure = ask("All?", answer.as_bytes(), &mut shown).unwrap();
            assert_eq!(is_sure, goes_on, "{answer:?}");
            assert_eq!(shown, b"All? [y/N] ");
        }
    }
}
