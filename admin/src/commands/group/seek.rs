//! `chronosctl group seek`: sets the offsets of a group without members.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    process::ExitCode,
};

use admin_client::{
    target,
    wire::{self, Cluster, Code, CoordinatorKind, EARLIEST, LATEST, TopicPartition},
};
use anyhow::{Context, bail, ensure};
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        OffsetCommitRequest, OffsetCommitResponse,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    },
};
use output::Format;
use serde::Serialize;

use super::{
    admin_api,
    args::{SeekArgs, Target},
    described, lag, setup, start_offsets,
};

/// The last version of OffsetCommit with topic names instead of ids.
const OFFSET_COMMIT_MAX: i16 = 8;
/// Kafka's states of groups without members.
const WITHOUT_MEMBERS: [&str; 2] = ["Empty", "Dead"];

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// The committed offset before the command.
    before: Option<i64>,
    after: Option<i64>,
    done: bool,
    note: Option<String>,
}

/// The new position, as given by `--to`, `--to-time` or `--shift`.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    To(Target),
    Time(i64),
    Shift(i64),
}

/// The first and the end offset of a partition.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    first: i64,
    end: i64,
}

pub(super) async fn run(
    target: &target::Target,
    cluster: &mut Cluster,
    format: Format,
    args: &SeekArgs,
) -> anyhow::Result<ExitCode> {
    let goal = goal(args)?;
    let group = described::one(cluster, &args.group).await?;
    group.as_ref().map(check).transpose()?;
    let is_share = setup::is_share_group(cluster, &args.group, group.as_ref()).await?;
    let committed = match (is_share, &group) {
        (true, Some(_)) => start_offsets::read(cluster, &args.group).await?,
        (true, None) => BTreeMap::new(),
        (false, _) => lag::committed(cluster, &args.group).await?,
    };
    let places = places(cluster, args, &committed).await?;
    let mut rows = plan(cluster, goal, &places, &committed).await?;
    let shares: Vec<_> = group.iter().filter(|_| is_share).collect();
    let shares = admin_api::offsets(target, cluster.id(), &shares).await;
    match shares.and_then(|mut shares| shares.remove(args.group.as_str()).transpose()) {
        Ok(Some(progress)) => note_side_effects(&progress, &mut rows),
        Ok(None) => {}
        Err(why) => output::warn(&output::escape::line(&why)),
    }
    if !args.dry_run {
        apply(cluster, &args.group, is_share, &mut rows).await?;
    }
    output::rows(format, &rows)?;
    if group.is_none() && !is_share {
        let note = "the group is new, and this makes it a consumer group; a share group first needs chronosctl group setup --from";
        output::note(format, note);
    }
    if args.dry_run {
        output::note(format, "nothing was committed: this was a dry run");
    }
    let is_well = rows
        .iter()
        .all(|row| row.done || args.dry_run && row.after.is_some());
    Ok(if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Gives a share group a start offset in each partition of these topics that has none.
pub(super) async fn begin(
    cluster: &mut Cluster,
    group: &str,
    topics: &[String],
    goal: Goal,
) -> anyhow::Result<()> {
    let (mut places, found) = (
        partitions_of(cluster, topics).await?,
        described::one(cluster, group).await?,
    );
    if found.is_some() {
        let begun = start_offsets::read(cluster, group).await?;
        places.retain(|place| !begun.contains_key(place));
    }
    if places.is_empty() {
        return Ok(());
    }
    found.as_ref().map(check).transpose()?;
    let mut rows = plan(cluster, goal, &places, &BTreeMap::new()).await?;
    apply(cluster, group, true, &mut rows).await?;
    for Row {
        topic,
        partition,
        done,
        note,
        ..
    } in rows
    {
        ensure!(
            done,
            "cannot add {topic}-{partition}: {}",
            note.unwrap_or_default()
        );
    }
    Ok(())
}

fn goal(args: &SeekArgs) -> anyhow::Result<Goal> {
    Ok(match (args.to, args.to_time, args.shift) {
        (Some(target), ..) => Goal::To(target),
        (_, Some(time), _) => Goal::Time(time.ms()),
        (_, _, Some(by)) => Goal::Shift(by),
        _ => bail!("give one of --to, --to-time and --shift"),
    })
}

/// Fails unless the offsets of a group can be set.
fn check(group: &described::Group) -> anyhow::Result<()> {
    let id = &group.id;
    ensure!(
        group.commits() || group.is_share_group(),
        "{id} is a {} group, whose offsets this command cannot set",
        group.kind
    );
    ensure!(
        WITHOUT_MEMBERS.contains(&group.state.as_str()),
        "group {id} is {} and has members ({}): stop them first, or they would overwrite the new offsets; after a crash of a member or of its node, wait for its session timeout",
        group.state,
        group.size()
    );
    Ok(())
}

/// Returns the partitions given by options, or all with a committed offset.
async fn places(
    cluster: &mut Cluster,
    args: &SeekArgs,
    committed: &BTreeMap<TopicPartition, i64>,
) -> anyhow::Result<BTreeSet<TopicPartition>> {
    if args.topic.is_empty() {
        ensure!(
            args.partitions.is_empty(),
            "--partitions needs exactly one --topic"
        );
        ensure!(
            !committed.is_empty(),
            "group {} has no committed offsets: choose a --topic",
            args.group
        );
        return Ok(committed.keys().cloned().collect());
    }
    ensure!(
        args.partitions.is_empty() || args.topic.len() == 1,
        "--partitions needs exactly one --topic"
    );
    let there = partitions_of(cluster, &args.topic).await?;
    for partition in &args.partitions {
        ensure!(
            there.iter().any(|place| place.partition == *partition),
            "topic {} has no partition {partition}",
            args.topic.join(", ")
        );
    }
    let is_asked = |place: &TopicPartition| {
        args.partitions.is_empty() || args.partitions.contains(&place.partition)
    };
    Ok(there.into_iter().filter(is_asked).collect())
}

/// Returns all partitions of topics. Fails if one does not exist.
pub(super) async fn partitions_of(
    cluster: &mut Cluster,
    topics: &[String],
) -> anyhow::Result<BTreeSet<TopicPartition>> {
    let topics: BTreeSet<String> = topics.iter().cloned().collect();
    let there = cluster.leaders(Some(&topics)).await?;
    if let Some(missing) = topics
        .iter()
        .find(|topic| !there.keys().any(|place| place.topic == **topic))
    {
        bail!("there is no topic {missing}");
    }
    Ok(there.into_keys().collect())
}

async fn plan(
    cluster: &mut Cluster,
    goal: Goal,
    places: &BTreeSet<TopicPartition>,
    committed: &BTreeMap<TopicPartition, i64>,
) -> anyhow::Result<Vec<Row>> {
    let firsts = at(cluster, places, EARLIEST).await?;
    let ends = at(cluster, places, LATEST).await?;
    let times = match goal {
        // ListOffsets gives negative timestamps a special meaning, such as the latest offset.
        Goal::Time(ms) => at(cluster, places, ms.max(0)).await?,
        _ => HashMap::new(),
    };
    let rows = places.iter().map(|place| {
        let before = committed.get(place).copied();
        let planned = match (firsts.get(place), ends.get(place)) {
            (Some(Ok(first)), Some(Ok(end))) => {
                let (first, end) = (*first, *end);
                let of_time = match times.get(place) {
                    Some(Err(code)) => Err(code.to_string()),
                    reported => Ok(reported.and_then(|reported| reported.ok())),
                };
                of_time.and_then(|of_time| next(goal, before, of_time, Bounds { first, end }))
            }
            (Some(Err(code)), _) | (_, Some(Err(code))) => Err(code.to_string()),
            _ => Err("the partition has no leader, or does not exist".to_owned()),
        };
        let (after, note) = match planned {
            Ok((after, note)) => (Some(after), note.map(str::to_owned)),
            Err(why) => (None, Some(why)),
        };
        Row {
            topic: place.topic.clone(),
            partition: place.partition,
            before,
            after,
            done: false,
            note,
        }
    });
    Ok(rows.collect())
}

async fn at(
    cluster: &mut Cluster,
    places: &BTreeSet<TopicPartition>,
    at: i64,
) -> anyhow::Result<HashMap<TopicPartition, Result<i64, Code>>> {
    let asked: Vec<_> = places.iter().map(|place| (place.clone(), at)).collect();
    cluster.offsets(&asked).await
}

/// Returns the new offset of a partition, and a note if it is not the requested one. `of_time` is the offset found for `--to-time`.
fn next(
    goal: Goal,
    before: Option<i64>,
    of_time: Option<i64>,
    bounds: Bounds,
) -> Result<(i64, Option<&'static str>), String> {
    let asked = match goal {
        Goal::To(Target::Earliest) => bounds.first,
        Goal::To(Target::Latest) => bounds.end,
        Goal::To(Target::Offset(offset)) => offset,
        Goal::Time(_) => match of_time.filter(|offset| *offset >= 0) {
            Some(offset) => offset,
            None => {
                return Ok((
                    bounds.end,
                    Some("no record at or after this time: moved to the end"),
                ));
            }
        },
        Goal::Shift(by) => match before {
            Some(before) => before.saturating_add(by),
            None => return Err("there is no committed offset to move".to_owned()),
        },
    };
    Ok(if asked < bounds.first {
        (bounds.first, Some("below the first offset"))
    } else if asked > bounds.end {
        (bounds.end, Some("beyond the end"))
    } else {
        (asked, None)
    })
}

/// Notes what a share group forgets in each partition.
fn note_side_effects(progress: &admin_api::Offsets, rows: &mut [Row]) {
    for row in rows {
        let (topic, partition) = (row.topic.clone(), row.partition);
        let Some((at, after)) = progress
            .get(&TopicPartition { topic, partition })
            .zip(row.after)
        else {
            continue;
        };
        let (end, parked) = (
            at.end_offset.unwrap_or(0),
            at.share.clone().unwrap_or_default(),
        );
        let finished = at
            .lag
            .map_or(0, |lag| end - at.committed_offset.max(0) - lag);
        let repeated = (finished + (at.committed_offset - after).max(0)).min(end - after);
        let skipped = at.lag.unwrap_or(0).min(after - at.committed_offset);
        let effects = [
            (skipped, "unfinished records to skip, at most"),
            (repeated, "finished records to get again, at most"),
            (parked.waiting_records, "waits to drop"),
            (parked.unsent_dead_letters, "unsent dead letters to drop"),
        ];
        let effects = effects.into_iter().filter(|(count, _)| *count > 0);
        let effects = effects.map(|(count, what)| format!("{what}: {count}"));
        let notes: Vec<_> = row.note.take().into_iter().chain(effects).collect();
        row.note = Some(notes.join("; ")).filter(|note| !note.is_empty());
    }
}

/// Sets the planned offsets, and notes the results in their rows.
async fn apply(
    cluster: &mut Cluster,
    group: &str,
    is_share: bool,
    rows: &mut [Row],
) -> anyhow::Result<()> {
    let mut offsets: BTreeMap<&str, Vec<(i32, i64)>> = BTreeMap::new();
    for row in rows.iter() {
        if let Some(after) = row.after {
            offsets
                .entry(&row.topic)
                .or_default()
                .push((row.partition, after));
        }
    }
    if offsets.is_empty() {
        return Ok(());
    }
    let codes = set(cluster, group, is_share, &offsets).await;
    let codes = codes.context("cannot commit")?;
    for row in rows.iter_mut().filter(|row| row.after.is_some()) {
        match codes.get(&(row.topic.clone(), row.partition)) {
            Some(code) if code.is_ok() => row.done = true,
            Some(code) => row.note = Some(refusal(*code)),
            None => row.note = Some("the broker returned no result for the partition".into()),
        }
    }
    Ok(())
}

/// Sets the offsets of a group, by topic. Returns the result of each partition.
pub(super) async fn set(
    cluster: &mut Cluster,
    group: &str,
    is_share: bool,
    offsets: &BTreeMap<&str, Vec<(i32, i64)>>,
) -> anyhow::Result<HashMap<(String, i32), Code>> {
    if is_share {
        start_offsets::set(cluster, group, offsets).await
    } else {
        commit(cluster, group, offsets).await
    }
}

/// Commits the offsets of a consumer group. Returns the result of each partition.
async fn commit(
    cluster: &mut Cluster,
    group: &str,
    offsets: &BTreeMap<&str, Vec<(i32, i64)>>,
) -> anyhow::Result<HashMap<(String, i32), Code>> {
    let topics = offsets.iter().map(|(name, partitions)| {
        let partitions = partitions.iter().map(|(index, offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(*offset)
                .with_committed_leader_epoch(-1)
                .with_committed_metadata(Some(wire::text("")))
        });
        OffsetCommitRequestTopic::default()
            .with_name(wire::topic(name))
            .with_partitions(partitions.collect())
    });
    // Generation -1 is a commit from outside of the group.
    let request = OffsetCommitRequest::default()
        .with_group_id(wire::group(group))
        .with_generation_id_or_member_epoch(-1)
        .with_retention_time_ms(-1)
        .with_topics(topics.collect());
    let first = |answer: &OffsetCommitResponse| {
        let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions);
        Code(codes.next().map_or(0, |partition| partition.error_code))
    };
    let key = (CoordinatorKind::Group, group);
    let answer = cluster
        .ask_coordinator(key, (&request, OFFSET_COMMIT_MAX), first)
        .await?;
    let mut codes = HashMap::new();
    for reported in answer.topics {
        for partition in reported.partitions {
            let place = (reported.name.to_string(), partition.partition_index);
            codes.insert(place, Code(partition.error_code));
        }
    }
    Ok(codes)
}

pub(super) fn refusal(code: Code) -> String {
    match code.error() {
        // A member joined after the check for members.
        Some(Kafka::UnknownMemberId | Kafka::IllegalGeneration | Kafka::RebalanceInProgress) => {
            "the group has members now: stop them first".to_owned()
        }
        _ => code.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Bounds = Bounds { first: 10, end: 20 };

    #[test]
    fn a_group_goes_where_it_is_told_to() {
        let to = |target| next(Goal::To(target), Some(15), None, BOUNDS).unwrap();
        assert_eq!(to(Target::Earliest), (10, None));
        assert_eq!(to(Target::Latest), (20, None));
        assert_eq!(to(Target::Offset(12)), (12, None));
        assert_eq!(to(Target::Offset(3)), (10, Some("below the first offset")));
        assert_eq!(to(Target::Offset(21)), (20, Some("beyond the end")));
    }

    #[test]
    fn a_time_is_the_offset_of_its_record_or_the_end() {
        let at = |of_time| next(Goal::Time(0), None, of_time, BOUNDS).unwrap();
        assert_eq!(at(Some(14)), (14, None));
        assert_eq!(at(Some(-1)).0, 20);
        assert_eq!(at(None).0, 20);
    }

    #[test]
    fn a_shift_counts_from_what_was_committed() {
        let shift = |by| next(Goal::Shift(by), Some(15), None, BOUNDS).unwrap();
        assert_eq!(shift(-3), (12, None));
        assert_eq!(shift(-30).0, 10);
        assert_eq!(shift(i64::MAX).0, 20);
        assert!(next(Goal::Shift(1), None, None, BOUNDS).is_err());
    }
}
