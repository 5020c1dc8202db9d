//! Finds the schedules of a topic by their whole key, or by a part of it.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use proto::admin::v1 as pb;

use crate::{
    Result, Visit,
    topic_search::{Matches, Searched, damaged},
    view::sorted,
};

/// The key and the partition of a schedule, by which lists are sorted.
type Position = (Bytes, i32);

fn position(schedule: &pb::Schedule) -> Position {
    let partition = schedule.message.as_ref().map_or(0, |held| held.partition);
    (schedule.schedule_key.clone(), partition)
}

fn parse(name: &str) -> Result<Position> {
    let parsed = name.split_once(':').and_then(|(partition, key)| {
        let key = BASE64_URL_SAFE_NO_PAD.decode(key).ok()?;
        Some((key.into(), partition.parse().ok()?))
    });
    parsed.ok_or_else(damaged)
}

/// Returns whether the key of a schedule contains the parameter `name`.
pub(crate) fn matches(visit: &Visit, schedule: &pb::Schedule) -> bool {
    sorted::contains(
        visit,
        "name",
        &String::from_utf8_lossy(&schedule.schedule_key),
    )
}

async fn with_key(
    visit: &Visit,
    topic: &str,
    key: Bytes,
    partitions: Vec<i32>,
) -> Result<Vec<pb::Schedule>> {
    let request = pb::GetScheduleRequest {
        topic: topic.to_owned(),
        schedule_key: key,
        partitions,
        limit: 1,
        include_ended: false,
    };
    let found = visit.api.schedule().get_schedule(request).await?;
    let mut found = found.into_inner().schedules;
    // The list does not show values, which can be large.
    for held in found.iter_mut().filter_map(|one| one.message.as_mut()) {
        held.value = None;
    }
    Ok(found)
}

/// Keeps up to `most` of the matches in a page of the API that are behind `shown`. Returns where the search continues.
fn cut(
    page: &mut pb::ListSchedulesResponse,
    token: &str,
    shown: Option<&Position>,
    most: usize,
) -> Option<String> {
    let rows = &mut page.schedules;
    rows.retain(|one| shown.is_none_or(|shown| position(one) > *shown));
    if rows.len() > most {
        rows.truncate(most);
        return rows.last().map(|last| format!("{}/{token}", last.name()));
    }
    let next = &page.next_page_token;
    // If schedules were added since the last step, the page may end before the last row that was shown.
    let shown = shown.filter(|_| rows.is_empty()).map_or_default(name_of);
    (!next.is_empty()).then(|| format!("{shown}/{next}"))
}

fn name_of((key, partition): &Position) -> String {
    format!("{partition}:{}", BASE64_URL_SAFE_NO_PAD.encode(key))
}

impl Searched for pb::Schedule {
    /// `from` has the last row that was shown, and the token of its page.
    async fn read(visit: &Visit, topic: &str, from: String, most: usize) -> Result<Matches<Self>> {
        let (shown, token) = from.split_once('/').unwrap_or_default();
        let shown = (!shown.is_empty()).then(|| parse(shown)).transpose()?;
        let mut page = if let Some(key) = visit.params.optional("schedule-key") {
            pb::ListSchedulesResponse {
                schedules: with_key(visit, topic, key, Vec::new()).await?,
                next_page_token: String::new(),
            }
        } else {
            let request = pb::ListSchedulesRequest {
                filter: Some(pb::ScheduleFilter {
                    topic: topic.to_owned(),
                    recurring: true,
                    ..Default::default()
                }),
                page_size: sorted::LARGE_PAGE,
                page_token: token.to_owned(),
            };
            visit
                .api
                .schedule()
                .list_schedules(request)
                .await?
                .into_inner()
        };
        page.schedules.retain(|one| matches(visit, one));
        let next = cut(&mut page, token, shown.as_ref(), most);
        Ok(Matches {
            rows: page.schedules,
            next,
            problem: None,
        })
    }

    /// A schedule has another id for each occurrence, so its key names it.
    fn name(&self) -> String {
        name_of(&position(self))
    }

    async fn get(visit: &Visit, topic: &str, name: &str) -> Result<Option<Self>> {
        let (key, partition) = parse(name)?;
        Ok(with_key(visit, topic, key, vec![partition]).await?.pop())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_return_each_match_once() {
        let all: Vec<_> = (0..25_u8)
            .map(|number| pb::Schedule {
                schedule_key: vec![number * 10, b',', b'/'].into(),
                ..Default::default()
            })
            .collect();
        for most in [1, 3, 10, 50] {
            let (mut found, mut next) = (Vec::new(), Some(String::new()));
            while let Some(from) = next {
                let (shown, token) = from.split_once('/').unwrap_or_default();
                let first: usize = token.parse().unwrap_or(0);
                let behind = Some(first + 10).filter(|behind| *behind < all.len());
                let mut page = pb::ListSchedulesResponse {
                    schedules: all[first..behind.unwrap_or(all.len())].to_vec(),
                    next_page_token: behind.map_or_default(|at| at.to_string()),
                };
                next = cut(&mut page, token, parse(shown).ok().as_ref(), most);
                assert!(page.schedules.len() <= most);
                found.extend(page.schedules);
            }
            assert_eq!(found, all, "{most}");
        }
    }
}
