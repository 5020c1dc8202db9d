//! Checks what the responses of a session have, and which sessions are kept.

use common::units::NodeId;
use kafka_compat::protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use metadata::Command;

use super::*;

fn request(session: i32, epoch: i32, partitions: &[i32]) -> FetchRequest {
    let partitions = partitions
        .iter()
        .map(|i| FetchPartition::default().with_partition(*i));
    let topic = FetchTopic::default()
        .with_topic(TopicName("t".into()))
        .with_partitions(partitions.collect());
    FetchRequest::default()
        .with_session_id(session)
        .with_session_epoch(epoch)
        .with_topics(vec![topic])
}

fn answer(context: &FetchPlan, records: &[i32]) -> Vec<(FetchedPartition, FetchPartitionBody)> {
    let body = |index: i32| FetchPartitionBody {
        high_watermark: 5,
        log_start_offset: 0,
        chunks: if records.contains(&index) {
            vec![storage::log::Chunk::Bytes("x".into())]
        } else {
            Vec::new()
        },
        ..FetchPartitionBody::default()
    };
    let all = context.partitions.iter();
    all.map(|asked| (asked.clone(), body(asked.index)))
        .collect()
}

fn indexes(answers: &[(FetchedPartition, FetchPartitionBody)]) -> Vec<i32> {
    answers.iter().map(|(asked, _)| asked.index).collect()
}

#[test]
fn sessions_take_limited_memory() {
    let sessions = FetchSessions::new(4 * PARTITION_BYTES);
    let open = |partitions: &[i32], now| {
        let full = sessions.begin(12, &request(0, 0, partitions), now).unwrap();
        sessions.finish(&full, &Image::default(), &mut answer(&full, &[]), 10, now)
    };
    let now = Instant::now();
    assert_ne!(open(&[0, 1], now), NO_SESSION);
    assert_eq!(open(&[0, 1], now), NO_SESSION);
    let later = now + 2 * EVICT_AFTER;
    let id = open(&[0, 1], later);
    assert!(sessions.begin(12, &request(id, 1, &[2]), later).is_ok());
    let grown = sessions.begin(12, &request(id, 2, &[3]), later);
    assert_eq!(grown.err(), Some(Kafka::FetchSessionIdNotFound));
    assert!(sessions.is_empty());
    let id = open(&[0, 1, 2], later);
    let _waiting = sessions.begin(12, &request(id, 1, &[]), later).unwrap();
    assert!(sessions.begin(12, &request(id, 2, &[]), later).is_err());
}

#[test]
fn only_changes_are_told_and_who_got_records_waits_for_the_others() {
    let sessions = FetchSessions::new(usize::MAX);
    let now = Instant::now();
    let full = sessions.begin(12, &request(0, 0, &[0, 1, 2]), now).unwrap();
    let mut answers = answer(&full, &[]);
    let id = sessions.finish(&full, &Image::default(), &mut answers, 10, now);
    assert!(id != 0 && answers.len() == 3);
    let next = sessions.begin(12, &request(id, 1, &[]), now).unwrap();
    assert_eq!(next.partitions.len(), 3);
    let mut answers = answer(&next, &[0]);
    assert_eq!(
        sessions.finish(&next, &Image::default(), &mut answers, 10, now),
        id
    );
    assert_eq!(indexes(&answers), [0]);
    let mut forget = request(id, 2, &[3]);
    forget.forgotten_topics_data = vec![
        ForgottenTopic::default()
            .with_topic(TopicName("t".into()))
            .with_partitions(vec![2]),
    ];
    let next = sessions.begin(12, &forget, now).unwrap();
    assert_eq!(indexes(&answer(&next, &[])), [1, 0, 3]);
    let refused = |epoch| {
        sessions
            .begin(12, &request(id, epoch, &[]), now)
            .unwrap_err()
    };
    assert_eq!(refused(2), Kafka::InvalidFetchSessionEpoch);
    let by_id = sessions.begin(13, &request(id, 3, &[]), now).unwrap_err();
    assert_eq!(by_id, Kafka::FetchSessionTopicIdError);
    let closed = sessions.begin(12, &request(id, -1, &[1]), now).unwrap();
    assert_eq!(
        sessions.finish(
            &closed,
            &Image::default(),
            &mut answer(&closed, &[]),
            10,
            now
        ),
        0
    );
    assert_eq!(refused(3), Kafka::FetchSessionIdNotFound);
}

#[test]
fn a_session_remembers_the_name_of_a_topic_that_it_found_by_its_id() {
    let sessions = FetchSessions::new(usize::MAX);
    let now = Instant::now();
    let topic_id = TopicId::from_u128(7);
    let mut image = Image::default();
    image.apply(Command::CreateTopic {
        header_version: metadata::HeaderVersion::FIRST,
        name: "t".into(),
        topic_id,
        assignments: vec![vec![NodeId(1)]],
        configs: BTreeMap::new(),
    });
    let asked = |session, epoch| {
        let mut request = request(session, epoch, &[0]);
        request.topics[0].topic_id = topic_id;
        sessions.begin(13, &request, now).unwrap()
    };
    let first = asked(0, 0);
    assert_eq!(first.partitions[0].known_as, None);
    let id = sessions.finish(&first, &image, &mut answer(&first, &[]), 10, now);
    // The session keeps the name of the topic when the client sends the partition again.
    let next = asked(id, 1);
    assert_eq!(next.partitions[0].known_as, Some(TopicName("t".into())));
}

#[test]
fn a_full_cache_gives_way_to_larger_sessions_when_its_own_are_old_or_silent() {
    let sessions = FetchSessions::new(usize::MAX);
    let start = Instant::now();
    let open = |partitions: &[i32], now| {
        let full = sessions.begin(12, &request(0, 0, partitions), now).unwrap();
        sessions.finish(&full, &Image::default(), &mut answer(&full, &[]), 2, now)
    };
    let small = open(&[0], start);
    let large = open(&[0, 1, 2], start);
    assert_eq!(open(&[0, 1], start), 0, "both are young");
    let later = start + EVICT_AFTER;
    for id in [small, large] {
        sessions.begin(12, &request(id, 1, &[]), later).unwrap();
    }
    let later = later + Duration::from_secs(1);
    assert_ne!(open(&[0, 1], later), 0, "the small one is old");
    assert!(sessions.begin(12, &request(small, 2, &[]), later).is_err());
    let silent = later + EVICT_AFTER;
    sessions.begin(12, &request(large, 2, &[]), silent).unwrap();
    let after = silent + Duration::from_secs(1);
    assert_ne!(open(&[0], after), 0, "one was silent");
    assert_eq!(sessions.len(), 2);
}

#[test]
fn a_partition_named_twice_is_asked_for_once_as_it_was_said_last() {
    let mut twice = request(0, 0, &[0, 1, 0]);
    twice.topics[0].partitions[2].fetch_offset = 9;
    let asked = asked(&twice);
    let seen: Vec<_> = asked.iter().map(|a| (a.index, a.offset)).collect();
    assert_eq!(seen, [(1, 0), (0, 9)]);
    let bytes = |name: &TopicName| name.0.as_str().as_ptr();
    let (own, read) = (&asked[0].topic, &twice.topics[0].topic);
    assert_ne!(bytes(own), bytes(read), "it keeps the request");
}
