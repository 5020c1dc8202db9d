//! Manages held records over gRPC and with the command line.

use std::time::Duration;

use anyhow::Context;
use compat_tests::{client, cluster::Broker, ctl, tool};
use proto::admin::v1::{
    self as pb, schedule_service_client::ScheduleServiceClient,
    schedule_service_server::SERVICE_NAME,
};
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::FutureRecord,
};
use tonic::{Code, transport::Channel};
use tonic_types::StatusExt;

const TOPIC: &str = "later";

/// Produces a record that is held for this many hours. Returns its schedule id.
fn hold(broker: &Broker, value: &str, hours: i64) -> anyhow::Result<i64> {
    let after = format!("{hours}h");
    let args = [
        "produce",
        TOPIC,
        "-v",
        value,
        "-p",
        "0",
        "-k",
        value,
        "--deliver-after",
        &after,
    ];
    let rows = ctl::rows(broker, &args)?;
    rows.first()
        .and_then(|row| row["offset"].as_i64())
        .context("no offset")
}

fn name(id: i64) -> String {
    format!("topics/{TOPIC}/partitions/0/scheduledMessages/{id}")
}

fn filter() -> pb::ScheduleFilter {
    pb::ScheduleFilter {
        topic: TOPIC.into(),
        ..pb::ScheduleFilter::default()
    }
}

async fn connect(broker: &Broker) -> anyhow::Result<Channel> {
    Ok(Channel::from_shared(format!("http://{}", broker.grpc))?
        .connect()
        .await?)
}

#[expect(clippy::too_many_lines, reason = "one node, one history")]
#[tokio::test]
async fn every_call_of_the_schedule_service() -> anyhow::Result<()> {
    let mut broker = Broker::start(&[])?;
    ctl::rows(&broker, &["topic", "create", TOPIC, "-p", "2"])?;
    let ids: Vec<i64> = (0..12)
        .map(|n| hold(&broker, &format!("v{n}"), 24 + n))
        .collect::<anyhow::Result<_>>()?;
    let channel = connect(&broker).await?;
    let mut client = ScheduleServiceClient::new(channel.clone());

    // The pages are in the order of the due times. A page token is valid only for its own request.
    let mut request = pb::ListScheduledMessagesRequest {
        filter: Some(filter()),
        page_size: 5,
        with_values: true,
        ..pb::ListScheduledMessagesRequest::default()
    };
    let mut listed = Vec::new();
    let mut pages = 0;
    loop {
        let page = client
            .list_scheduled_messages(request.clone())
            .await?
            .into_inner();
        listed.extend(page.messages.iter().map(|m| m.schedule_id));
        pages += 1;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
        let mut other = request.clone();
        other.filter.as_mut().unwrap().partitions = vec![0];
        let refused = client.list_scheduled_messages(other).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    assert_eq!((listed, pages), (ids.clone(), 3));

    let get = |id| pb::GetScheduledMessageRequest { name: name(id) };
    let found = client
        .get_scheduled_message(get(ids[3]))
        .await?
        .into_inner()
        .message
        .unwrap();
    assert_eq!(found.value.as_deref(), Some(b"v3".as_slice()));
    assert_eq!(found.key.as_deref(), Some(b"v3".as_slice()));
    assert!(
        found
            .headers
            .iter()
            .any(|h| h.key == "chronos-deliver-after")
    );
    let missing = client.get_scheduled_message(get(77)).await.unwrap_err();
    assert_eq!(missing.code(), Code::NotFound);
    let info = missing.get_details_error_info().unwrap();
    assert_eq!(
        (info.domain.as_str(), info.reason.as_str()),
        ("chronos", "NOT_FOUND")
    );
    let wrong = pb::GetScheduledMessageRequest { name: "x".into() };
    let wrong = client.get_scheduled_message(wrong).await.unwrap_err();
    assert_eq!(
        wrong.get_details_bad_request().unwrap().field_violations[0].field,
        "name"
    );

    // The same request is sent twice, and then another one for the same records.
    let cancel = |request_id: &str| pb::CancelScheduledMessagesRequest {
        by_operator: false,
        topic: TOPIC.into(),
        partition: 0,
        schedule_ids: vec![ids[0], 999],
        request_id: request_id.into(),
    };
    let expected = [pb::CancelResult::Cancelled, pb::CancelResult::NotFound];
    for _ in 0..2 {
        let answer = client
            .cancel_scheduled_messages(cancel("r1"))
            .await?
            .into_inner();
        let results: Vec<_> = answer
            .outcomes
            .iter()
            .map(pb::CancelOutcome::result)
            .collect();
        assert_eq!(results, expected);
    }
    let answer = client
        .cancel_scheduled_messages(cancel("r2"))
        .await?
        .into_inner();
    assert_eq!(answer.outcomes[0].result(), pb::CancelResult::NotFound);

    // The record is rescheduled only if its due time is the expected one. Then it is delivered at once.
    let mut moved = pb::RescheduleScheduledMessageRequest {
        name: name(ids[1]),
        deliver_time: found.deliver_time,
        expected_deliver_time: found.deliver_time,
        ..pb::RescheduleScheduledMessageRequest::default()
    };
    let differs = client
        .reschedule_scheduled_message(moved.clone())
        .await
        .unwrap_err();
    assert_eq!(differs.code(), Code::Aborted);
    moved.expected_deliver_time = None;
    client.reschedule_scheduled_message(moved.clone()).await?;
    let there = client
        .get_scheduled_message(get(ids[1]))
        .await?
        .into_inner()
        .message
        .unwrap();
    assert_eq!(there.deliver_time, found.deliver_time);
    moved.deliver_time.as_mut().unwrap().seconds += 4_000 * 86_400;
    let too_far = client
        .reschedule_scheduled_message(moved)
        .await
        .unwrap_err();
    assert_eq!(too_far.get_details_error_info().unwrap().reason, "TOO_FAR");
    let now = pb::DeliverScheduledMessageNowRequest {
        name: name(ids[2]),
        ..pb::DeliverScheduledMessageNowRequest::default()
    };
    client.deliver_scheduled_message_now(now.clone()).await?;
    let read = ctl::rows(&broker, &["consume", TOPIC, "-p", "0", "-n", "1", "-F"])?;
    assert_eq!(read[0]["value"], "v2");
    let fired = client.deliver_scheduled_message_now(now).await.unwrap_err();
    assert_eq!(fired.code(), Code::FailedPrecondition);
    let info = fired.get_details_error_info().unwrap();
    assert_eq!(info.metadata["offset"], read[0]["offset"].to_string());

    // The records that match the filter are counted first, then cancelled.
    let mut bulk = pb::BatchCancelScheduledMessagesRequest {
        filter: Some(filter()),
        dry_run: true,
        ..Default::default()
    };
    bulk.filter.as_mut().unwrap().key = Some("v5".into());
    let counted = client
        .batch_cancel_scheduled_messages(bulk.clone())
        .await?
        .into_inner();
    assert_eq!((counted.matched, counted.cancelled), (1, 0));
    bulk.dry_run = false;
    let cancelled = client
        .batch_cancel_scheduled_messages(bulk)
        .await?
        .into_inner();
    assert_eq!((cancelled.matched, cancelled.cancelled), (1, 1));

    let stats = pb::GetScheduleStatsRequest::default();
    let stats = client.get_schedule_stats(stats).await?.into_inner();
    assert_eq!((stats.pending, stats.overdue), (9, 0));
    assert_eq!(stats.buckets.iter().map(|b| b.count).sum::<i64>(), 9);
    let watch = pb::WatchScheduleRequest {
        interval: Some(Duration::from_millis(100).try_into()?),
        ..pb::WatchScheduleRequest::default()
    };
    let mut counts = client.watch_schedule(watch).await?.into_inner();
    for _ in 0..3 {
        let now = counts.message().await?.context("the stream ended")?;
        assert_eq!(now.pending, 9);
        assert!(now.next_deliver_time.is_some());
    }

    // The health is checked for each service. After a kill, the held records are still there.
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
    let asked = tonic_health::pb::HealthCheckRequest {
        service: SERVICE_NAME.into(),
    };
    let answer = health.check(asked).await?.into_inner();
    assert_eq!(
        answer.status(),
        tonic_health::pb::health_check_response::ServingStatus::Serving
    );
    broker.kill()?;
    broker.restart()?;
    let mut client = ScheduleServiceClient::new(connect(&broker).await?);
    let answer = client
        .cancel_scheduled_messages(cancel("r1"))
        .await?
        .into_inner();
    let results: Vec<_> = answer
        .outcomes
        .iter()
        .map(pb::CancelOutcome::result)
        .collect();
    assert_eq!(results, expected, "the same request, after a kill");
    request.page_token = String::new();
    request.page_size = 0;
    let page = client.list_scheduled_messages(request).await?.into_inner();
    let left: Vec<_> = page.messages.iter().map(|m| m.schedule_id).collect();
    let expected = [&ids[1..2], &ids[3..5], &ids[6..]].concat();
    let mut sorted = left.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, expected);
    Ok(())
}

/// Clients accept responses of up to 4 MiB by default. Larger results must be split into pages.
#[tokio::test]
async fn pages_with_values_are_small_enough_for_every_client() -> anyhow::Result<()> {
    let broker = Broker::start(&[])?;
    ctl::rows(&broker, &["topic", "create", TOPIC, "-p", "1"])?;
    let producer = client::producer(&broker.kafka, Duration::from_secs(30))?;
    let value = "x".repeat(900_000);
    for _ in 0..10 {
        let header = Header {
            key: "chronos-deliver-after",
            value: Some("1h"),
        };
        let record = FutureRecord::<str, str>::to(TOPIC)
            .payload(&value)
            .headers(OwnedHeaders::new().insert(header));
        let sent = producer.send(record, Duration::from_secs(30)).await;
        sent.map_err(|(error, _)| error)?;
    }
    let mut client = ScheduleServiceClient::new(connect(&broker).await?);
    let mut request = pb::ListScheduledMessagesRequest {
        filter: Some(filter()),
        with_values: true,
        ..pb::ListScheduledMessagesRequest::default()
    };
    let mut listed = 0;
    loop {
        let page = client.list_scheduled_messages(request.clone()).await?;
        let page = page.into_inner();
        let values = page.messages.iter().filter_map(|m| m.value.as_ref());
        listed += values.filter(|found| **found == value).count();
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    assert_eq!(listed, 10);
    Ok(())
}

/// Otherwise a client that confuses seconds and milliseconds would cancel or deliver all records.
#[tokio::test]
async fn implausible_times_are_refused() -> anyhow::Result<()> {
    let broker = Broker::start(&[])?;
    ctl::rows(&broker, &["topic", "create", TOPIC, "-p", "1"])?;
    let id = hold(&broker, "v", 24)?;
    let mut client = ScheduleServiceClient::new(connect(&broker).await?);
    let now = tool::now_ms() / 1_000;
    let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
    // These are times in 1970, a year before the record was produced, and in the year 58000.
    for wrong in [now / 1_000, now - 365 * 86_400, 0, now * 1_000] {
        let request = pb::RescheduleScheduledMessageRequest {
            name: name(id),
            deliver_time: at(wrong),
            ..pb::RescheduleScheduledMessageRequest::default()
        };
        let refused = client.reschedule_scheduled_message(request).await;
        let refused = refused.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{wrong}: {refused}");
    }
    let between = |after, before| pb::BatchCancelScheduledMessagesRequest {
        filter: Some(pb::ScheduleFilter {
            deliver_after: after,
            deliver_before: before,
            ..filter()
        }),
        ..Default::default()
    };
    let wrong = [
        between(at(now / 1_000), None),
        between(None, at(now * 1_000)),
        between(at(now + 90_000), at(now)),
    ];
    for request in wrong {
        let refused = client.batch_cancel_scheduled_messages(request).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }
    let get = pb::GetScheduledMessageRequest { name: name(id) };
    client.get_scheduled_message(get).await?;
    // A time a moment ago means at once.
    let request = pb::RescheduleScheduledMessageRequest {
        name: name(id),
        deliver_time: at(now - 1),
        ..pb::RescheduleScheduledMessageRequest::default()
    };
    client.reschedule_scheduled_message(request).await?;
    let read = ctl::rows(&broker, &["consume", TOPIC, "-n", "1", "-F"])?;
    assert_eq!(read[0]["value"], "v");
    Ok(())
}

#[test]
fn the_command_line_on_held_records() -> anyhow::Result<()> {
    let broker = Broker::start(&[])?;
    ctl::rows(&broker, &["topic", "create", TOPIC, "-p", "1"])?;
    let ids: Vec<i64> = (0..3)
        .map(|n| hold(&broker, &format!("v{n}"), 1 + n))
        .collect::<anyhow::Result<_>>()?;
    let id: Vec<String> = ids.iter().map(i64::to_string).collect();
    let listed = ctl::rows(&broker, &["schedule", "list", "-t", TOPIC])?;
    assert_eq!(listed.len(), 3);
    assert_eq!(listed[0]["value"], "v0");
    let got = ctl::rows(&broker, &["schedule", "get", "-t", TOPIC, &id[1]])?;
    assert_eq!(got[0]["name"], name(ids[1]));
    ctl::rows(
        &broker,
        &["schedule", "reschedule", "-t", TOPIC, &id[1], "+30m"],
    )?;
    let listed = ctl::rows(&broker, &["schedule", "list", "-t", TOPIC, "-n", "1"])?;
    assert_eq!(listed[0]["schedule_id"], ids[1]);
    ctl::rows(&broker, &["schedule", "fire", "-t", TOPIC, &id[2]])?;
    let refused = ctl::rows(&broker, &["schedule", "cancel", "-t", TOPIC]).unwrap_err();
    assert!(refused.to_string().contains("--all"), "{refused}");
    let counted = ctl::rows(&broker, &["schedule", "cancel", "-t", TOPIC, "--dry-run"])?;
    assert_eq!(counted[0]["matched"], 2);
    let cancelled = ctl::rows(&broker, &["schedule", "cancel", "-t", TOPIC, &id[0]])?;
    assert_eq!(cancelled[0]["result"], "cancelled");
    let watched = ctl::rows(&broker, &["schedule", "watch", "-n", "2", "-i", "100ms"])?;
    assert_eq!(watched[1]["pending"], 1);
    let spans = ctl::rows(&broker, &["schedule", "stats", "-t", TOPIC])?;
    let sum: i64 = spans.iter().filter_map(|span| span["count"].as_i64()).sum();
    assert_eq!(sum, 1);
    Ok(())
}

/// Schedule ids are unique only within a partition, so an id without a partition must not select a record of another
/// one.
#[test]
fn an_id_without_its_partition_is_refused() -> anyhow::Result<()> {
    let broker = Broker::start(&[])?;
    ctl::rows(&broker, &["topic", "create", TOPIC, "-p", "3"])?;
    let held = ["produce", TOPIC, "-v", "v", "--deliver-after", "1h"];
    for partition in ["1", "2"] {
        ctl::rows(&broker, &[&held[..], &["-p", partition]].concat())?;
    }
    for command in ["get", "cancel", "fire"] {
        let said = ctl::refused(&broker, &["schedule", command, "-t", TOPIC, "0"])?;
        assert!(said.contains("is held in -p 1, -p 2"), "{command}: {said}");
        let said = ctl::refused(&broker, &["schedule", command, "-t", TOPIC, "7"])?;
        assert!(said.contains("no partition holds"), "{command}: {said}");
    }
    let cancel = ["schedule", "cancel", "-t", TOPIC, "-p", "2", "0"];
    assert_eq!(ctl::rows(&broker, &cancel)?[0]["result"], "cancelled");
    let late = ["produce", TOPIC, "-v", "v", "--deliver-at", "tomorrow"];
    let said = String::from_utf8(ctl::run(&broker, &late)?.stderr)?;
    assert!(said.contains("epoch milliseconds"), "{said}");
    Ok(())
}
