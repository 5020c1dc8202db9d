//! Reads the files of `schedule import` and `schedule apply`: JSON lines, or CSV with a header.
//!
//! [`lines`] cuts the file, [`json`] and [`csv`] find the [`fields`] of each timer, and [`timer`] makes its record.

mod csv;
mod fields;
mod json;
mod lines;
#[cfg(test)]
mod tests;
mod timer;
mod times;

use std::{
    fs::File,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use clap::Args;

pub(super) use self::timer::{Origin, Timer, set_header};
use self::{
    csv::Table,
    fields::Fields,
    lines::{Line, Lines},
    times::Zone,
};

/// A terminal gets so many bad lines. A file or a pipe gets all.
const SHOWN_MAX: u64 = 50;

/// The options that name a file of timers.
#[derive(Debug, Args)]
pub(super) struct FileArgs {
    /// File with JSON lines, or CSV with a header (- reads standard input)
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Time zone of the times and cron rules that have none, for example Europe/Berlin
    #[arg(long, alias = "timezone", value_parser = Zone::named)]
    zone: Option<Zone>,
}

impl FileArgs {
    /// Calls `each` with the timers of the file. It returns why a timer is not valid. An error of its own ends the reading.
    pub(super) fn read(
        &self,
        mut each: impl FnMut(Timer) -> anyhow::Result<Result<(), String>>,
    ) -> anyhow::Result<BadLines> {
        let is_stdin = self.file == Path::new("-");
        let name = if is_stdin {
            "standard input".to_owned()
        } else {
            self.file.display().to_string()
        };
        let failed = || format!("cannot read {name}");
        let input: Box<dyn Read> = if is_stdin {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(&self.file).with_context(failed)?)
        };
        let mut timers = Timers::open(input, self.zone.clone()).with_context(failed)?;
        let mut bad = BadLines {
            file: name.clone(),
            count: 0,
        };
        while let Some(Line { number, content }) = timers.next().with_context(failed)? {
            let checked = match content {
                Ok(timer) => each(timer)?,
                Err(why) => Err(why),
            };
            if let Err(why) = checked {
                bad.report(number, &why);
            }
        }
        Ok(bad)
    }
}

/// Prints and counts the lines of a file that are not valid.
pub(super) struct BadLines {
    file: String,
    count: u64,
}

impl BadLines {
    pub(super) fn report(&mut self, line: i64, why: &str) {
        self.count += 1;
        if self.count <= SHOWN_MAX || !io::stderr().is_terminal() {
            output::warn(&output::escape::line(&format!(
                "{}:{line}: {why}",
                self.file
            )));
        }
    }

    /// Fails if a line was reported.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let Self { file, count } = self;
        let hint = if *count > SHOWN_MAX && io::stderr().is_terminal() {
            "; to see all, add 2> errors.txt"
        } else {
            ""
        };
        ensure!(
            *count == 0,
            "nothing is changed, because {file} has bad lines: {count}{hint}"
        );
        Ok(())
    }
}

enum Syntax {
    JsonLines,
    Csv(Table),
}

/// The timers of a file.
struct Timers {
    lines: Lines,
    syntax: Syntax,
    zone: Option<Zone>,
}

impl Timers {
    fn open(input: Box<dyn Read>, zone: Option<Zone>) -> anyhow::Result<Self> {
        let mut lines = Lines::open(input)?;
        let first = json::next_line(&mut lines)?;
        let text = first.as_ref().map(|line| line.content.as_deref());
        let is_json = match text.map(|text| text.map(str::trim)) {
            Some(Ok("{")) => bail!("write each object on one line, for example with jq -c ."),
            Some(Ok(text)) if text.starts_with('[') => {
                bail!("it is a JSON array; write one object per line, for example with jq -c '.[]'")
            }
            Some(Ok(text)) => text.starts_with('{'),
            Some(Err(_)) => lines.begins_with_brace(),
            None => true,
        };
        lines.put_back(first);
        let syntax = if is_json {
            Syntax::JsonLines
        } else {
            Syntax::Csv(Table::read_header(&mut lines)?)
        };
        Ok(Self {
            lines,
            syntax,
            zone,
        })
    }

    fn next(&mut self) -> io::Result<Option<Line<Timer>>> {
        let fields: Option<Line<Fields>> = match &self.syntax {
            Syntax::JsonLines => json::next(&mut self.lines)?,
            Syntax::Csv(table) => table.next(&mut self.lines)?,
        };
        Ok(fields.map(|line| {
            let number = line.number;
            line.and_then(|fields| Timer::new(number, &fields, self.zone.as_ref()))
        }))
    }
}
