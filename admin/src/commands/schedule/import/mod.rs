//! `chronosctl schedule import`: holds the timers of a file.
//!
//! The file is read into a [`Spool`]. The nodes then check all records in a dry run, and get them again if no line is bad. [`identities`] gives each
//! record a message id, so that a second run holds nothing twice. [`placement`] chooses the partitions, unless a timer is [`known`] in one.

mod identities;
mod known;
mod placement;

use std::{collections::BTreeMap, process::ExitCode};

use admin_client::grpc::Channel;
use anyhow::{Context, ensure};
use clap::{Args, builder::NonEmptyStringValueParser};
use common::partitioner::Partitioner;
use output::Format;
use prost::Message;
use proto::admin::v1::{self as pb, copy_scheduled_messages_request::Source};

use self::{
    identities::Identities,
    placement::{Choice, Placement},
};
use super::{
    copies::{Copies, Overdue},
    file::{BadLines, FileArgs, Timer},
    other_node::keeps_ids,
    place,
    progress::{INTERRUPTED, Progress},
    request_limits::Size,
    spool::{Spool, Spooled},
};
use crate::commands::produce::partitioner_parser;

/// If the unsent records of all partitions have so many bytes, they are sent.
const UNSENT_BYTES_MAX: usize = 32 << 20;
const UNFINISHED: &str = "a part may be imported; repeat the command to import the rest";

/// The options of `chronosctl schedule import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The topic
    #[arg(short, long)]
    topic: String,
    #[command(flatten)]
    file: FileArgs,
    /// Choose the partition of each key as this client does [default: the topic's; if that has none yet, that of the exported topic, or else java]
    #[arg(long, value_name = "CLIENT", value_parser = partitioner_parser())]
    partitioner: Option<Partitioner>,
    /// Action for records whose due time has passed [default: leave them out, and fail]
    #[arg(long, value_name = "ACTION")]
    overdue: Option<Overdue>,
    /// Import records even if an earlier import had them, for example after you have cancelled a wrong import. Choose a new label, and give the same label if you repeat this import
    #[arg(long, value_name = "LABEL", value_parser = NonEmptyStringValueParser::new())]
    as_new: Option<String>,
    /// Leave out records whose schedule keys the topic already holds; repeating the import does not add them either [default: import nothing, and fail]
    #[arg(long)]
    skip_held: bool,
    /// Check and count the records, and hold nothing
    #[arg(long)]
    dry_run: bool,
}

/// The valid timers of a file.
struct Import {
    topic: pb::Topic,
    spool: Spool,
    records: Vec<(Spooled, Choice)>,
    placement: Placement,
    /// An offset above the schedule ids of the exported records; 0 if there are none.
    source_end: i64,
}

/// The records of a partition that are not sent yet.
#[derive(Default)]
struct Unsent {
    records: Vec<pb::ImportedRecord>,
    size: Size,
}

pub(super) async fn run(
    channel: &Channel,
    format: Format,
    args: ImportArgs,
) -> anyhow::Result<ExitCode> {
    let topic = place::topic(channel, &args.topic).await?;
    ensure!(
        keeps_ids(&topic),
        "{} keeps no message ids, so a repeated import would double records; set chronos.dedup.window.ms and chronos.schedule.enable",
        topic.name
    );
    let filter = pb::ScheduleFilter {
        topic: topic.name.clone(),
        ..pb::ScheduleFilter::default()
    };
    let new_copies = || Copies::new(channel.clone(), filter.clone(), args.overdue);
    let (mut import, mut bad) = Import::read(&args, topic)?;
    let found = import.follow_known(channel).await;
    found.context("nothing is imported")?;
    let mut checked = new_copies();
    checked.is_dry_run = true;
    let check = import.send(&mut checked, &mut bad).await;
    check.context("nothing is imported")?;
    bad.check()?;
    ensure!(!import.records.is_empty(), "the file has no timers");
    let held = checked.key_changed();
    ensure!(
        held == 0 || args.skip_held,
        "nothing is imported, because the topic holds {held} of the file's schedule keys; cancel these records first, or add --skip-held to keep them"
    );
    import.warn_of_changes();
    if args.dry_run {
        return checked.report(format, Ok(()));
    }
    let mut copies = new_copies();
    let done = tokio::select! {
        done = import.send(&mut copies, &mut bad) => done.context(UNFINISHED),
        Ok(()) = tokio::signal::ctrl_c() => {
            output::warn(&format!("interrupted: {UNFINISHED}"));
            return Ok(ExitCode::from(INTERRUPTED));
        }
    };
    copies.warn_of_skipped();
    copies.report(format, done)
}

impl Import {
    fn read(args: &ImportArgs, topic: pb::Topic) -> anyhow::Result<(Self, BadLines)> {
        let mut import = Self {
            placement: Placement::new(&topic, args.partitioner)?,
            topic,
            spool: Spool::create()?,
            records: Vec::new(),
            source_end: 0,
        };
        let mut identities = Identities::new(args.as_new.clone());
        let bad = args.file.read(|mut timer| {
            ensure!(
                timer.origin.topic_id.as_ref() != Some(&import.topic.topic_id),
                "the file is an export of this very topic, which still holds its records, or has delivered or cancelled them; chronosctl schedule copy undoes cancels"
            );
            let choice = match import.check(&mut timer, &mut identities) {
                Ok(choice) => choice,
                Err(why) => return Ok(Err(why)),
            };
            let end = (timer.origin.schedule_id).map_or(0, |id| id.saturating_add(1));
            import.source_end = import.source_end.max(end);
            let place = import.spool.push(&timer.record.encode_to_vec())?;
            import.records.push((place, choice));
            Ok(Ok(()))
        })?;
        Ok((import, bad))
    }

    /// Gives a timer its message id, and chooses how it is placed.
    fn check(&mut self, timer: &mut Timer, identities: &mut Identities) -> Result<Choice, String> {
        let choice = self.placement.choose(timer)?;
        identities.add(timer, choice.named_partition())?;
        size_of_record(&timer.record).map_err(|why| format!("the record {why}"))?;
        Ok(choice)
    }

    /// Sends all records. Those of a partition keep the order of the file.
    async fn send(&mut self, copies: &mut Copies, bad: &mut BadLines) -> anyhow::Result<()> {
        let step = if copies.is_dry_run { "checked" } else { "sent" };
        let mut progress = Progress::begin();
        let mut unsent: BTreeMap<i32, Unsent> = BTreeMap::new();
        let mut unsent_bytes = 0;
        let mut problems = BTreeMap::new();
        let source_end = self.source_end;
        let partitioner = self.placement.required();
        let mut send = async |partition, part: Unsent| {
            copies.filter.partitions = vec![partition];
            let source = Source::Imported(pb::ImportedRecords {
                records: part.records,
                log_end_offset: source_end,
                partitioner: partitioner.into(),
            });
            problems.extend(copies.send(source).await?.problems);
            anyhow::Ok(())
        };
        for (index, (place, choice)) in self.records.iter().enumerate() {
            let record = pb::ImportedRecord::decode(self.spool.read(*place)?.as_slice())?;
            let size = size_of_record(&record).map_err(anyhow::Error::msg)?;
            let partition = self.placement.partition(*choice, &record);
            let part = unsent.entry(partition).or_default();
            if part.size.with(size).is_none() {
                unsent_bytes -= part.size.bytes;
                send(partition, std::mem::take(part)).await?;
                progress.show(&format!(
                    "{index} of {} records are {step}",
                    self.records.len()
                ));
            }
            part.size = part.size.with(size).unwrap_or(size);
            part.records.push(record);
            unsent_bytes += size.bytes;
            if unsent_bytes >= UNSENT_BYTES_MAX || index + 1 == self.records.len() {
                for (partition, part) in std::mem::take(&mut unsent) {
                    send(partition, part).await?;
                }
                unsent_bytes = 0;
            }
        }
        drop(progress);
        for (line, why) in problems {
            bad.report(line, &why);
        }
        Ok(())
    }

    fn warn_of_changes(&self) {
        if self.source_end > 0 {
            output::warn(
                "the records get new schedule ids, so do not cancel by the old ones any more; schedule keys stay",
            );
        }
        if let Some(text) = self.placement.warning() {
            output::warn(&text);
        }
    }
}

fn size_of_record(record: &pb::ImportedRecord) -> Result<Size, &'static str> {
    let content = [&record.key, &record.value];
    Size::of(record.encoded_len(), content, &record.headers)
}
