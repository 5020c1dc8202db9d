//! Finds jobs that cannot run together, because records would arrive twice or not at all.

use settings::ForwardOptions;

use common::topic_patterns::matches_any;

type Job<'a> = (&'a str, &'a ForwardOptions);

/// Returns why a new job cannot run beside a known one, or cannot replace it.
pub(super) fn between(new: Job<'_>, known: Job<'_>) -> Option<String> {
    let (id, options) = known;
    if new.0 == id {
        return (new.1.direction() != options.direction()).then(|| {
            format!(
                "a {} job has the name {id}; choose another one with --job",
                options.direction()
            )
        });
    }
    if let (Some(a), Some(b)) = (&new.1.pull, &options.pull)
        && a.state_key() == b.state_key()
    {
        return Some(format!(
            "the job {id} pulls {} into {} already",
            a.inbox, a.topic
        ));
    }
    if options.back_job().is_some_and(|(back, _)| back == new.0) {
        return Some(format!(
            "the pull job {id} defines the job {}; change that one",
            new.0
        ));
    }
    [(new, known), (known, new)]
        .into_iter()
        .find_map(|(pull, other)| {
            with_way_back(pull, other).or_else(|| find_forward_loop(pull, other))
        })
}

fn share_address(a: &ForwardOptions, b: &ForwardOptions) -> bool {
    a.bootstrap_servers
        .split(',')
        .any(|address| b.bootstrap_servers.split(',').any(|other| other == address))
}

/// Finds a forward job that would refuse the pulled records, and wait at the first one.
fn find_forward_loop((id, options): Job<'_>, (other_id, other): Job<'_>) -> Option<String> {
    let pull = options.pull.as_ref()?;
    let is_inbox = pull.inbox.strip_prefix(&other.topic_prefix) == Some(&pull.topic);
    (is_inbox && share_address(options, other) && matches_any(&other.topics, &pull.topic)).then(|| format!("the job {other_id} would forward the records of the job {id} to their inbox; pull them into another topic"))
}

fn with_way_back((id, pull): Job<'_>, (other_id, other): Job<'_>) -> Option<String> {
    let (back_id, back) = pull.back_job()?;
    let topic = back.topics.first()?;

    if other_id == back_id {
        (other.topics != back.topics).then(|| {
            format!("the job {id} needs the name {back_id} for --back, and another job has it")
        })
    } else if other
        .back_job()
        .is_some_and(|(theirs, options)| theirs == back_id && options != back)
        || share_address(pull, other)
            && other.topic_prefix == back.topic_prefix
            && matches_any(&other.topics, topic)
    {
        Some(format!(
            "the jobs {id} and {other_id} would both forward {topic}; stop one of them, or leave out --back and give one forward job --all-records"
        ))
    } else {
        None
    }
}
