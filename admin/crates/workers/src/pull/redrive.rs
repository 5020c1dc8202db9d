//! Sends the open dead letters of a job to its topic again, or discards them. They keep their message ids, so a round that is repeated after a
//! crash stores nothing twice; if the ids have expired by then, its dead letters stay open. The job pulls between two rounds.

mod keys;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::ControlFlow,
};

use admin_client::{
    batch::Batch,
    kafka::{self, Reader},
    time::now_ms,
};
use anyhow::bail;
use proto::admin::v1 as pb;
use rdkafka::Message;

use self::keys::{Key, Keys};
use super::{
    dead_letter::Letter,
    inbox,
    record::Rules,
    session::{Session, Worker},
    topic::Outcome,
};
use crate::job::{
    Stop,
    request::{Redrive, Verdict},
    scan::scan,
};

/// The limits of a round. Each dead letter takes a request, and deliveries wait meanwhile.
const LETTERS_MAX: usize = 200;
const BYTES_MAX: usize = 32 << 20;

/// The last offsets of some keys in a partition of the inbox.
struct LastOffsets {
    /// The offsets of the records with these keys. Retention and compaction remove a record no later than those that replace or cancel it.
    remaining: HashSet<i64>,
    of_keys: HashMap<Key, i64>,
}

/// Continues a redrive, unless that has failed too often.
pub(super) async fn attempt(
    session: &mut Session<'_>,
    rules: &Rules,
    request: &pb::JobRequest,
    worker: &mut Worker<'_>,
) -> anyhow::Result<()> {
    if let Some(outcome) = worker.attempts.exhausted(request) {
        session.state.redrive = None;
        session.state.outcome = Some(outcome);
        return session.save(true).await;
    }
    let done = next_round(session, rules, request, &worker.control.stop).await;
    worker.attempts.note(
        request,
        done.as_ref().err().map(|error| format!("{error:#}")),
    );
    done
}

/// Continues a redrive, and saves the state. Notes the outcome when no dead letter is left.
async fn next_round(
    session: &mut Session<'_>,
    rules: &Rules,
    request: &pb::JobRequest,
    stop: &Stop,
) -> anyhow::Result<()> {
    if !session.count_dead_letters().await? || !session.prepare_to_send().await? {
        return Ok(());
    }
    let open = session.open_dead_letters.clone();
    let begun = session.state.redrive.clone();
    let mut redrive = (begun.filter(|begun| begun.request_id == request.request_id))
        .unwrap_or_else(|| Redrive::new(request.request_id, [(0, open.end)].into(), 0));
    let end = redrive
        .ends
        .get(&0)
        .map_or(open.end, |end| open.end.min(*end));
    let next = if request.action() == pb::JobAction::Discard {
        (open.start..end).for_each(|_| redrive.count(&Verdict::Discarded));
        end
    } else if open.start < end {
        send_some(session, rules, (open.start, end), &mut redrive, stop).await?
    } else {
        end
    };
    session.state.redriven_below = Some(next);
    session.state.redriven_since = None;
    if next >= end {
        session.state.redrive = None;
        session.state.outcome = Some(redrive.outcome());
    } else {
        session.state.redrive = Some(redrive);
    }
    session.save(true).await?;
    session.count_dead_letters().await.map(drop)
}

/// Gives verdicts to the first dead letters of a range. Returns the offset behind them.
async fn send_some(
    session: &mut Session<'_>,
    rules: &Rules,
    (start, end): (i64, i64),
    redrive: &mut Redrive,
    stop: &Stop,
) -> anyhow::Result<i64> {
    let bootstrap = &session.settings.bootstrap;
    let topic = session.sink.dead_letters.clone();
    let mut config = kafka::reader_config(bootstrap);
    let reader = Reader::new(
        config
            .set("auto.offset.reset", "earliest")
            .set("fetch.wait.max.ms", "10"),
        bootstrap,
    )?;
    let mut stored = Vec::new();
    let mut bytes = 0;
    let mut next = end;
    let scanned = scan(&reader, (&topic, 0, start..end), stop, |message| {
        if stored.len() >= LETTERS_MAX || bytes >= BYTES_MAX {
            next = message.offset();
            return ControlFlow::Break(());
        }
        bytes += message.key_len() + message.payload_len();
        stored.push(message);
        ControlFlow::Continue(())
    });
    scanned.map_err(|error| kafka::read_failed(&topic, error))?;
    let letters = stored
        .iter()
        .filter_map(|message| Some((message.offset(), Letter::of(&inbox::record(message)?)?)));
    let letters: Vec<_> = letters.collect();
    let records = letters.iter().map(|(_, letter)| &letter.record).collect();
    let keys = Keys::find(session, rules, records).await;
    let last = last_offsets(
        session,
        (rules, &keys),
        letters.iter().map(|(_, letter)| letter),
        stop,
    )?;
    let is_in_doubt =
        (session.state.redriven_since).is_some_and(|since| since < session.ids_since());
    session.state.redriven_since.get_or_insert_with(now_ms);
    session.save(true).await?;
    for (offset, letter) in letters {
        let verdict = match objection(session, (rules, &keys), &letter, &last).await? {
            Some(verdict) => verdict,
            None if is_in_doubt => Verdict::Open(
                "an interrupted redrive may have sent it, and its message id has left chronos.dedup.window.ms; repeat the redrive to accept duplicates".to_owned(),
            ),
            None => send(session, rules, &letter).await?,
        };
        if let Verdict::Open(why) = &verdict {
            let outcome = session
                .sink
                .send_dead_letter(&letter, (&rules.inbox, why), Some(offset))
                .await?;
            if let Outcome::Refused(_, cause)
            | Outcome::Blocked(cause)
            | Outcome::AtLimit(cause)
            | Outcome::Unknown(cause) = outcome
            {
                bail!("cannot write a dead letter to {topic}: {cause}");
            }
        }
        redrive.count(&verdict);
    }
    Ok(next)
}

/// Returns whether a dead letter is from the inbox that the job has now.
fn is_of_inbox(rules: &Rules, letter: &Letter<'_>) -> bool {
    letter.id == rules.id((letter.partition, letter.origin))
}

/// Reads the inbox from the first dead letter with a key on, in each partition.
fn last_offsets<'l>(
    session: &Session<'_>,
    (rules, keys): (&Rules, &Keys<'_>),
    letters: impl Iterator<Item = &'l Letter<'l>>,
    stop: &Stop,
) -> anyhow::Result<BTreeMap<i32, LastOffsets>> {
    let mut wanted = BTreeMap::<i32, HashMap<Key, i64>>::new();
    for letter in letters.filter(|letter| is_of_inbox(rules, letter)) {
        for key in keys.of(&letter.record) {
            let of_key = wanted.entry(letter.partition).or_default().entry(key);
            let offset = of_key.or_insert(letter.origin.offset);
            *offset = letter.origin.offset.min(*offset);
        }
    }
    let inbox = &session.inbox;
    let mut found = BTreeMap::new();
    for (partition, bounds) in inbox.bounds(&wanted.keys().copied().collect::<Vec<_>>())? {
        let mut of_keys = wanted.remove(&partition).unwrap_or_default();
        let first = of_keys
            .values()
            .min()
            .map_or(bounds.end, |first| bounds.start.max(*first));
        let from = (rules.inbox.as_str(), partition, first..bounds.end);
        let mut remaining = HashSet::new();
        let scanned = scan(&inbox.scanner()?, from, stop, |message| {
            for key in inbox::record(&message)
                .iter()
                .flat_map(|record| keys.of(record))
            {
                if let Some(last) = of_keys.get_mut(&key) {
                    *last = message.offset().max(*last);
                    remaining.insert(message.offset());
                }
            }
            ControlFlow::Continue(())
        });
        scanned.map_err(|error| inbox.failure(&error))?;
        found.insert(partition, LastOffsets { remaining, of_keys });
    }
    Ok(found)
}

/// Returns the verdict for a dead letter that must not be sent.
async fn objection(
    session: &Session<'_>,
    (rules, keys): (&Rules, &Keys<'_>),
    letter: &Letter<'_>,
    last: &BTreeMap<i32, LastOffsets>,
) -> anyhow::Result<Option<Verdict>> {
    let open = |why: &str| Ok(Some(Verdict::Open(why.to_owned())));
    if letter.lacks_record() {
        return open("it has only the position of its record, which was too large or unreadable");
    }
    let own = keys.of(&letter.record);
    let offset = letter.origin.offset;
    if own.is_empty() {
        return Ok(None);
    }
    let last = last
        .get(&letter.partition)
        .filter(|_| is_of_inbox(rules, letter));
    let has_later = |key: &&Key| last.is_some_and(|last| last.of_keys.get(key) > Some(&offset));
    if let Some(key) = own.iter().find(has_later) {
        return Ok(Some(keys.verdict_behind(key)));
    }
    if last.is_none_or(|last| !last.remaining.contains(&offset)) {
        return open(
            "it could replace or undo a newer record of its key, and the inbox no longer has the records that would show that",
        );
    }
    match rules.schedule_key(&letter.record) {
        Some(key)
            if session
                .sink
                .holds_direct_record(letter.partition, &key)
                .await? =>
        {
            open(
                "it would replace a held record of its key that was produced directly, and may be newer",
            )
        }
        _ => Ok(None),
    }
}

/// Sends the record of a dead letter. Fails if the node does not say whether it has stored it.
async fn send(
    session: &mut Session<'_>,
    rules: &Rules,
    letter: &Letter<'_>,
) -> anyhow::Result<Verdict> {
    let place = (letter.partition, letter.origin);
    let batch = match rules.convert(letter.record.clone(), place, letter.has_append_time) {
        Ok(Some(record)) => Batch::of(&record),
        Ok(None) => return Ok(Verdict::Discarded),
        Err(why) => return Ok(Verdict::Open(why)),
    };
    match session
        .sink
        .send(vec![(letter.partition, batch)])
        .await?
        .pop()
    {
        Some((_, Outcome::Stored(offset))) => {
            if let Some(cursor) = session.cursors.get_mut(usize::try_from(letter.partition)?) {
                cursor.note_own_end(Some(offset + 1));
            }
            Ok(Verdict::Sent)
        }
        Some((_, Outcome::Refused(_, why) | Outcome::AtLimit(why) | Outcome::Blocked(why))) => {
            Ok(Verdict::Open(why))
        }
        Some((_, Outcome::Unknown(why))) => bail!("cannot send a dead letter again: {why}"),
        None => bail!("the response of the node is empty"),
    }
}
