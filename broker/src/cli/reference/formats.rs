//! The page of file formats, made from the comments of the source files that read and write them.

use std::fmt::Write;

use anyhow::Context;

use super::MADE;

/// Makes a list of formats: the title, the path of the file that draws the format, and the content of that file.
macro_rules! formats {
    ($($title:literal: $path:literal,)*) => {
        &[$(($title, $path, include_str!(concat!("../../../../", $path)))),*]
    };
}

const FORMATS: &[(&str, &str, &str)] = formats! {
    "Segment": "storage/src/log/segment/mod.rs",
    "Record batch": "storage/src/batch.rs",
    "Record": "storage/src/record.rs",
    "Transaction marker": "storage/src/control.rs",
    "Hidden frames": "storage/src/frame/mod.rs",
    "Index of a segment": "storage/src/log/segment/index.rs",
    "Times of appends": "storage/src/log/append/times.rs",
    "Journal": "storage/src/journal/mod.rs",
    "Manifest of timers": "scheduler/src/store/manifest.rs",
    "Run of timers": "scheduler/src/store/run.rs",
    "Index of message ids": "broker/crates/partition/src/message_ids/index.rs",
    "Filter of message ids": "broker/crates/partition/src/message_ids/saved_filter/format.rs",
    "Index of schedule keys": "broker/crates/partition/src/held/key_index.rs",
    "Metadata": "broker/crates/metadata/src/raft/log_store.rs",
    "Sealed JSON": "storage/src/sealed.rs",
};

/// Returns the page.
pub(super) fn page() -> anyhow::Result<String> {
    let mut page = format!(
        "{MADE}# File formats\n\nIntegers are big-endian, and lengths are in bytes. [formats.md](../formats.md) lists the files, their versions, and what \
         happens if one is lost.\n"
    );
    for (title, path, source) in FORMATS {
        let drawings = drawings(source).with_context(|| format!("{path} draws no format"))?;
        let _ = write!(
            page,
            "\n## {title}\nSource: [{path}](../../{path})\n\n{drawings}\n"
        );
    }
    Ok(page)
}

/// Returns the drawings of a module comment with the text between them, beginning with the paragraph before the first one.
fn drawings(source: &str) -> Option<String> {
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    let lines = lines.map(|line| line.strip_prefix(' ').unwrap_or(line));
    let comment = lines.collect::<Vec<_>>().join("\n");
    let (before, _) = comment.split_once("```text")?;
    let start = before.trim_end().rfind("\n\n").map_or(0, |at| at + 2);
    let end = comment.rfind("```")? + 3;
    // Links to items of the code lead nowhere on a page.
    let drawings = comment.get(start..end)?;
    Some(drawings.replace("[`", "`").replace("`]", "`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_drawings_and_what_explains_them() {
        let source = "//! A file.\n//!\n//! See [`other`]:\n//! ```text\n//!  0  a\n//! ```\n//! And:\n//! ```text\n//! b\n//! ```\n//! Why.\n\nuse c;\n";
        let expected = "See `other`:\n```text\n 0  a\n```\nAnd:\n```text\nb\n```";
        assert_eq!(drawings(source).as_deref(), Some(expected));
        assert_eq!(drawings("//! A file.\n\nuse c;\n"), None);
    }
}
