//! Cuts a file into numbered lines of a limited length.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

use anyhow::bail;

/// The most bytes of a timer in a file. The largest record that can be imported fits, also if JSON escapes most of its bytes.
pub(super) const BYTES_MAX: usize = 24 << 20;
pub(super) const TOO_LONG: &str = "the line has more than 24 MiB";
/// So many bytes show the encoding and the line ends of a file.
const START_BYTES: u64 = 64 << 10;
const BYTE_ORDER_MARK: char = '\u{feff}';

/// A numbered line, with its content or the reason why it is not valid.
pub(super) struct Line<T> {
    pub(super) number: i64,
    pub(super) content: Result<T, String>,
}

impl<T> Line<T> {
    pub(super) fn and_then<U>(self, convert: impl FnOnce(T) -> Result<U, String>) -> Line<U> {
        Line {
            number: self.number,
            content: self.content.and_then(convert),
        }
    }
}

type Input = Chain<Cursor<Vec<u8>>, Box<dyn Read>>;

pub(super) struct Lines {
    input: BufReader<Input>,
    /// A carriage return if the file has no line feed, as Excel writes it for "Macintosh".
    line_end: u8,
    count: i64,
    put_back: Option<Line<String>>,
}

impl Lines {
    pub(super) fn open(mut input: Box<dyn Read>) -> anyhow::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
        match start.as_slice() {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => {
                bail!(
                    "its encoding is UTF-16; save it as UTF-8, or convert it with iconv -f UTF-16"
                )
            }
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
                bail!("it is a workbook or a ZIP archive; save the sheet as CSV with UTF-8")
            }
            [0x1f, 0x8b, ..] => bail!("it is compressed; pipe it through zcat, and use -f -"),
            _ => {}
        }
        let has_only_returns = start.contains(&b'\r') && !start.contains(&b'\n');
        Ok(Self {
            input: BufReader::new(Cursor::new(start).chain(input)),
            line_end: if has_only_returns { b'\r' } else { b'\n' },
            count: 0,
            put_back: None,
        })
    }

    /// Returns whether the file begins as JSON lines do.
    pub(super) fn begins_with_brace(&self) -> bool {
        let (start, _) = self.input.get_ref().get_ref();
        let start = String::from_utf8_lossy(start.get_ref());
        let text = start.trim_start_matches(BYTE_ORDER_MARK);
        text.trim_start().starts_with('{')
    }

    /// Lets the next call of [`Self::next`] return this line.
    pub(super) fn put_back(&mut self, line: Option<Line<String>>) {
        self.put_back = line;
    }

    /// Returns the next line with its line end.
    pub(super) fn next(&mut self) -> io::Result<Option<Line<String>>> {
        if self.put_back.is_some() {
            return Ok(self.put_back.take());
        }
        let mut bytes = Vec::new();
        let mut limited = self.input.by_ref().take(BYTES_MAX as u64);
        if limited.read_until(self.line_end, &mut bytes)? == 0 {
            return Ok(None);
        }
        self.count += 1;
        let content = if bytes.len() == BYTES_MAX && bytes.last() != Some(&self.line_end) {
            self.input.skip_until(self.line_end)?;
            Err(TOO_LONG.to_owned())
        } else {
            String::from_utf8(bytes)
                .map_err(|_| "the line is not UTF-8; save the file as UTF-8".to_owned())
        };
        let content = content.map(|text| match text.strip_prefix(BYTE_ORDER_MARK) {
            Some(rest) if self.count == 1 => rest.to_owned(),
            _ => text,
        });
        Ok(Some(Line {
            number: self.count,
            content,
        }))
    }
}
