//! The pages that only read.

mod attention;
mod backups;
mod cluster;
mod group;
mod group_records;
mod groups;
mod held;
mod held_list;
pub(crate) mod held_record;
mod history;
mod jobs;
mod missed;
mod overview;
pub(crate) mod record;
pub(crate) mod records;
pub(crate) mod schedules;
mod topic;
mod topics;

use futures::FutureExt;

pub use self::missed::{EVENTS_MAX as HISTORY_EVENTS_MAX, HISTORY_TIMEOUT};
use crate::{Error, Page, Result, Visit};

/// Makes the page of a visit.
pub(crate) async fn render(visit: &Visit) -> Result<Page> {
    let page = match visit.link.path() {
        "" => overview::page(visit).boxed(),
        "held" => held::page(visit).boxed(),
        "held-record" => held_record::page(visit).boxed(),
        "history" => history::page(visit).boxed(),
        "schedules" => schedules::list(visit).boxed(),
        "schedule" => schedules::one(visit).boxed(),
        "topics" => topics::page(visit).boxed(),
        "topic" => topic::page(visit).boxed(),
        "record" => record::page(visit).boxed(),
        "groups" => groups::page(visit).boxed(),
        "group" => group::page(visit).boxed(),
        "group-records" => group_records::page(visit).boxed(),
        "backups" => backups::page(visit).boxed(),
        "jobs" => jobs::page(visit).boxed(),
        "cluster" => cluster::page(visit).boxed(),
        _ => return Err(Error::not_found("the console has no such page")),
    };
    page.await
}
