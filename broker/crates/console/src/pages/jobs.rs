//! Replay jobs, forward jobs and pull jobs.

use maud::{Markup, html};
use output::time::spoken;
use proto::{
    admin::v1::{self as pb, ReplayJobState as State},
    time::{duration_ms, millis},
};

use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        numbers::count,
        parts::{self, Tone, badge, card, sentence, topic_link},
        payload::name,
        sorted::{self, Order},
    },
};

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let (replays, forwards, pulls) = futures::join!(
        replay_jobs(visit),
        forward_jobs(visit, false),
        forward_jobs(visit, true)
    );
    let body = html! {
        (card("replays", "Replay jobs", &html! {}, replays))
        (card("forwards", "Forward jobs", &html! {}, forwards))
        (card("pulls", "Pull jobs", &html! {}, pulls))
    };
    let start = parts::action(visit, "primary", "Start a replay", Link::to("replay"));
    Ok(Page::new(Section::Jobs, "Jobs", body)
        .with_buttons(start)
        .live(true))
}

async fn replay_jobs(visit: &Visit) -> Result<Markup> {
    let request = pb::ListReplayJobsRequest {
        page_size: sorted::LARGE_PAGE,
        page_token: visit.params.word("first"),
    };
    let (mut page, order) = (
        visit
            .api
            .replay()
            .list_replay_jobs(request)
            .await?
            .into_inner(),
        Order::new(visit, "Job"),
    );
    let next = order.cut(&mut page.jobs, |job, column| match column {
        "Topics" => sorted::text(&job.topic),
        "State" => sorted::number(job.state),
        "Progress" => sorted::fraction(job.progress),
        "Records" => sorted::number(job.records),
        _ => sorted::text(&job.job_id),
    })?;
    let rows = html! { @for job in &page.jobs { (replay_row(visit, job)) } };
    Ok(html! {
        @if page.jobs.is_empty() { (parts::empty("There is no replay job.", &html! { "A replay copies a time range of a topic into another topic, each record once." })) }
        @else { (order.further(&page.next_page_token)) (order.table("Table of replay jobs", &["Job", "Topics", "State", "Progress", "#Records", "#Actions!"], &rows)) }
        (parts::pager(visit, &next, "Next page"))
    })
}

fn replay_row(visit: &Visit, job: &pb::ReplayJob) -> Markup {
    let (tone, state, changes): (_, _, &[_]) = match job.state() {
        State::Running => (Tone::Good, "running", &["Pause", "Cancel"]),
        State::Paused => (Tone::Warning, "paused", &["Resume", "Cancel"]),
        State::Completed => (Tone::Plain, "completed", &["Delete"]),
        State::Cancelled => (Tone::Plain, "cancelled", &["Delete"]),
        State::Failed | State::Unspecified => (Tone::Bad, "failed", &["Delete"]),
    };
    let left = job
        .remaining
        .as_ref()
        .filter(|_| job.state() == State::Running);
    html! { tr {
        td.wrap { (job.job_id) div.muted { (visit.times.show(millis(job.create_time.as_ref()))) } }
        td.wrap { (topic_link(&job.topic)) " → " (topic_link(&job.target_topic)) }
        td.wrap { (badge(tone, state)) " " (name(&job.failure)) }
        td.share {
            progress value=(format!("{:.3}", job.progress)) aria-label="Progress" {}
            @if let Some(left) = left { div.muted { (spoken(duration_ms(left))) " left" } }
        }
        td.number { (count(job.records)) }
        td.number { @for change in changes { " " (change_link(visit, "replay-job", &job.job_id, change)) } }
    } }
}

fn change_link(visit: &Visit, path: &str, job: &str, change: &str) -> Markup {
    parts::action(
        visit,
        "small",
        change,
        Link::to(path)
            .with("job", job)
            .with("change", change.to_lowercase()),
    )
}

async fn forward_jobs(visit: &Visit, pull: bool) -> Result<Markup> {
    // A cluster has no more jobs than one page.
    let request = pb::ListForwardJobsRequest {
        pull,
        ..Default::default()
    };
    let (word, effect) = if pull {
        ("pull", " takes records from")
    } else {
        ("forward", " writes delivered records to")
    };
    let mut jobs = visit
        .api
        .forward()
        .list_forward_jobs(request)
        .await?
        .into_inner()
        .jobs;
    if jobs.is_empty() {
        let next =
            html! { code { "chronosctl " (word) " start" } (effect) " another Kafka cluster." };
        return Ok(parts::empty(&format!("There is no {word} job."), &next));
    }
    let order = Order::new(visit, "Job");
    order.sort(&mut jobs, |job, column| match (column, &job.options) {
        ("Topics", Some(options)) => sorted::text(
            &options
                .pull
                .as_ref()
                .map_or_else(|| options.topics.join(","), |pull| pull.inbox.clone()),
        ),
        ("State", _) => sorted::number(job.state),
        ("Records", _) => sorted::number(job.records),
        ("Behind", _) => sorted::number(job.behind),
        _ => sorted::text(&job.job_id),
    });
    let rows = html! { @for job in &jobs { (forward_row(visit, job)) } };
    Ok(order.table(
        &format!("Table of {word} jobs"),
        &["Job", "Topics", "State", "#Records", "#Behind", "#Actions!"],
        &rows,
    ))
}

fn forward_row(visit: &Visit, job: &pb::ForwardJob) -> Markup {
    let options = job.options.clone().unwrap_or_default();
    let is_paused = job.state() == pb::ForwardJobState::Paused;
    let mut problems = [&job.problem]
        .into_iter()
        .chain(job.partitions.iter().map(|partition| &partition.problem));
    let dead_letters = (job.summary.as_ref()).map_or(0, |summary| summary.open_dead_letters);
    html! { tr {
        td.wrap { (job.job_id) }
        td.wrap {
            @if let Some(pull) = &options.pull { (name(&pull.inbox)) " at " (name(&options.bootstrap_servers)) " → " (name(&pull.topic)) }
            @else { (name(&options.topics.join(", "))) " → " (name(&options.bootstrap_servers)) }
        }
        td.wrap {
            @if is_paused { (badge(Tone::Warning, "paused")) }
            @else if let Some(problem) = problems.find(|problem| !problem.is_empty()) { (badge(Tone::Bad, "waits")) " " (sentence(problem)) }
            @else { (badge(Tone::Good, "running")) }
            @if dead_letters > 0 { " " (badge(Tone::Warning, &format!("open dead letters: {dead_letters}"))) }
        }
        td.number { (count(job.records)) }
        td.number { (count(job.behind)) @if let Some(lag) = &job.lag { div.muted { (spoken(duration_ms(lag))) } } }
        td.number { (change_link(visit, "forward-job", &job.job_id, if is_paused { "Resume" } else { "Pause" })) }
    } }
}
