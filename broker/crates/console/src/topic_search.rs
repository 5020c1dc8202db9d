//! Searches several topics one after the other, in steps. The link to the next step has the position, and the rows so far (ADR 35).

use axum::http::StatusCode;
use tokio::time::Instant;

use crate::{
    Error, Link, Result, Visit,
    browse::SEARCH_TIMEOUT,
    view::search::{self, Step},
    visit::ROWS,
};

/// A page is full when the names of its rows have so many bytes. Proxies refuse addresses above 8 KiB.
const FOUND_BYTES_MAX: usize = 3_000;

/// The matches of one call, sorted as the call returns them.
pub(crate) struct Matches<T> {
    pub(crate) rows: Vec<T>,
    /// Where the topic continues; `None` at its end.
    pub(crate) next: Option<String>,
    /// Why a record could not be checked.
    pub(crate) problem: Option<String>,
}

/// A kind of rows that topics are searched for.
pub(crate) trait Searched: Sized + Send {
    /// Returns up to `most` further matches. `from` is empty, or an earlier [`Matches::next`].
    fn read(
        visit: &Visit,
        topic: &str,
        from: String,
        most: usize,
    ) -> impl Future<Output = Result<Matches<Self>>> + Send;

    /// Returns the name of a row within its topic. It has no comma.
    fn name(&self) -> String;

    /// Returns the row with a name; `None` if it is gone.
    fn get(
        visit: &Visit,
        topic: &str,
        name: &str,
    ) -> impl Future<Output = Result<Option<Self>>> + Send;
}

pub(crate) fn damaged() -> Error {
    Error::invalid("the address is damaged; begin the search again")
}

/// Takes one step, and returns the rows of the page so far. Topics that the user may not read are left out.
pub(crate) async fn step<T: Searched>(
    visit: &Visit,
    mut topics: Vec<String>,
) -> Result<(Vec<T>, Step<'_>)> {
    let (is_one_topic, mut problem) = (visit.params.has("topic"), None);
    let may_read = |topic: &String| {
        visit
            .permissions
            .allow(&Link::to("held").with("topic", topic))
    };
    if !is_one_topic && !topics.iter().all(may_read) {
        topics.retain(may_read);
        problem = Some("topics that you may not read are left out".to_owned());
    }
    topics.sort_unstable();
    let (mut rows, mut names) = (Vec::new(), Vec::new());
    for found in visit.params.word("found").split_terminator(',').take(ROWS) {
        let (topic, name) = found.split_once(':').ok_or_else(damaged)?;
        if let Some(row) = T::get(visit, topic, name).await? {
            rows.push(row);
            names.push(found.to_owned());
        } else {
            problem = Some(search::MATCH_ENDED.into());
        }
    }
    let start = visit.params.word(search::start(visit));
    let (first, from) = start.split_once(':').unwrap_or_default();
    let mut at = topics.partition_point(|topic| topic.as_str() < first);
    // The topic of the link may have lost its last record.
    let mut from = topics
        .get(at)
        .filter(|topic| *topic == first)
        .map_or("", |_| from)
        .to_owned();
    let began = Instant::now();
    while let Some(topic) = topics.get(at)
        && free_rows(&names) > 0
        && began.elapsed() < SEARCH_TIMEOUT
    {
        let most = free_rows(&names);
        let matches = match T::read(visit, topic, std::mem::take(&mut from), most).await {
            Err(error) if !is_one_topic && error.status != StatusCode::BAD_REQUEST => Matches {
                rows: Vec::new(),
                next: None,
                problem: Some(format!("in {topic}, {}", error.message)),
            },
            matches => matches?,
        };
        for row in matches.rows {
            // Retention can move a record to a later place of the log.
            let name = format!("{topic}:{}", row.name());
            if !names.contains(&name) {
                names.push(name);
                rows.push(row);
            }
        }
        problem = matches.problem.or(problem);
        at += usize::from(matches.next.is_none());
        from = matches.next.unwrap_or_default();
    }
    let next = topics.get(at);
    let step = Step {
        visit,
        is_full: free_rows(&names) == 0,
        found: names.join(","),
        next: next.map(|topic| format!("{topic}:{from}")),
        percent: (topics.len() > 1).then(|| i64::try_from(100 * at / topics.len()).unwrap_or(0)),
        problem,
    };
    Ok((rows, step))
}

/// Returns how many rows the page can still take. Long names can exceed the bytes, but a full page has no link with them.
fn free_rows(names: &[String]) -> usize {
    let bytes: usize = names.iter().map(String::len).sum();
    if bytes > FOUND_BYTES_MAX {
        return 0;
    }
    ROWS.saturating_sub(names.len())
}
