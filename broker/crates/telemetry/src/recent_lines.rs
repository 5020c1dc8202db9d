//! Keeps the last log lines in memory, for the diagnostics bundle.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::Arc,
};

use parking_lot::Mutex;
use tracing_subscriber::fmt::MakeWriter;

/// The largest number of bytes that are kept.
const KEPT: usize = 256 << 10;

/// Writes to standard error, and keeps the last lines. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct RecentLines(Arc<Mutex<VecDeque<u8>>>);

impl Default for RecentLines {
    /// Allocates the full capacity at once. It takes no memory before it is written to, while growing would leave freed memory behind.
    fn default() -> Self {
        Self(Arc::new(Mutex::new(VecDeque::with_capacity(KEPT))))
    }
}

impl RecentLines {
    /// Returns the kept lines, without a first one that is incomplete.
    pub(super) fn text(&self) -> Vec<u8> {
        let kept = self.0.lock();
        let is_cut = kept.len() == KEPT;
        let first = kept.iter().position(|b| *b == b'\n').map_or(0, |at| at + 1);
        let from = if is_cut { first } else { 0 };
        kept.iter().skip(from).copied().collect()
    }

    fn keep(&self, bytes: &[u8]) {
        let mut kept = self.0.lock();
        let bytes = bytes.get(bytes.len().saturating_sub(KEPT)..);
        let bytes = bytes.unwrap_or_default();
        let over = (kept.len() + bytes.len()).saturating_sub(KEPT);
        kept.drain(..over);
        kept.extend(bytes);
    }
}

impl<'a> MakeWriter<'a> for RecentLines {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

/// Each line is one write. Errors are ignored, for example if standard error is a closed pipe: the logging library would panic.
impl Write for RecentLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.keep(line);
        let _ = io::stderr().write_all(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let _ = io::stderr().flush();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_whole_lines_are_kept() {
        let recent = RecentLines::default();
        recent.keep(b"one\n");
        assert_eq!(recent.text(), b"one\n");
        for i in 0..KEPT / 8 {
            recent.keep(format!("{i:07}\n").as_bytes());
        }
        let text = String::from_utf8(recent.text()).unwrap();
        assert!(
            text.len() <= KEPT && text.len() > KEPT - 16,
            "{}",
            text.len()
        );
        let last = KEPT / 8 - 1;
        assert!(text.ends_with(&format!("{last:07}\n")));
        assert!(text.lines().all(|line| line.len() == 7));
        recent.keep(&vec![b'x'; KEPT * 2]);
        assert!(recent.text().len() <= KEPT);
        assert_eq!(recent.0.lock().capacity(), KEPT);
    }
}
