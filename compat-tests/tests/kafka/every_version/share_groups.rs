//! The APIs of share groups. The codec lacks their newest versions, so their additional fields are handled here.

use std::net::TcpStream;

use compat_tests::wire;
use kafka_compat::protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;

use super::*;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// Sends a request of a session. From version 2 on it has `added` more fields. They and all behind them are one byte each, and `behind` are of version 1.
fn in_session(
    stream: &mut TcpStream,
    (api, version): (ApiKey, i16),
    body: &impl Encodable,
    (added, behind): (usize, usize),
) -> Vec<u8> {
    let mut request = frame(api, version, body).split_off(4).to_vec();
    if version >= 2 {
        let at = request.len() - behind;
        request.splice(at..at, vec![0; added]);
    }
    request.splice(..0, u32::try_from(request.len()).unwrap().to_be_bytes());
    let Reaction::Answered(response) = wire::ask(stream, &request).unwrap() else {
        panic!("{api:?} {version} gets no response");
    };
    response
}

/// Returns the number of versions that were asked.
pub(super) fn of_share_groups(broker: &Broker) -> i16 {
    let group = GroupId(text("shared"));
    let body = AlterShareGroupOffsetsRequest::default().with_group_id(group.clone());
    let altered: AlterShareGroupOffsetsResponse =
        ask(broker, ApiKey::AlterShareGroupOffsets, 0, &body);
    let body = DeleteShareGroupOffsetsRequest::default().with_group_id(group.clone());
    let deleted: DeleteShareGroupOffsetsResponse =
        ask(broker, ApiKey::DeleteShareGroupOffsets, 0, &body);
    assert_eq!((altered.error_code, deleted.error_code), (0, 0));
    let body = ShareGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id(text("m"))
        .with_subscribed_topic_names(Some(vec![text(TOPIC).into()]));
    let joined: ShareGroupHeartbeatResponse = ask(broker, ApiKey::ShareGroupHeartbeat, 1, &body);
    assert_eq!(joined.assignment.unwrap().topic_partitions.len(), 1);
    let body = ShareGroupDescribeRequest::default().with_group_ids(vec![group.clone()]);
    let described: ShareGroupDescribeResponse = ask(broker, ApiKey::ShareGroupDescribe, 1, &body);
    assert_eq!(described.groups.first().unwrap().members.len(), 1);
    let mut asked = 4;
    for v in versions(ApiKey::DescribeShareGroupOffsets) {
        let wanted = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(group.clone())
            .with_topics(Some(Vec::new()));
        let body = DescribeShareGroupOffsetsRequest::default().with_groups(vec![wanted]);
        let offsets: DescribeShareGroupOffsetsResponse =
            ask(broker, ApiKey::DescribeShareGroupOffsets, v, &body);
        assert_eq!(offsets.groups.first().unwrap().error_code, 0);
        asked += 1;
    }
    let stream = &mut TcpStream::connect(&broker.kafka).unwrap();
    for v in versions(ApiKey::ShareFetch) {
        let body = ShareFetchRequest::default()
            .with_group_id(Some(group.clone()))
            .with_member_id(Some(text("m")));
        let response = in_session(stream, (ApiKey::ShareFetch, v), &body, (2, 3));
        let fetched: ShareFetchResponse = decoded(ApiKey::ShareFetch, v, response);
        assert_eq!(fetched.acquisition_lock_timeout_ms, 30_000);
        let body = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group.clone()))
            .with_member_id(Some(text("m")))
            .with_share_session_epoch(1);
        let mut response = in_session(stream, (ApiKey::ShareAcknowledge, v), &body, (1, 2));
        if v >= 2 {
            let lock_ms = response.drain(response.len() - 7..response.len() - 3);
            assert!(lock_ms.eq(30_000i32.to_be_bytes()));
        }
        let acknowledged: ShareAcknowledgeResponse = decoded(ApiKey::ShareAcknowledge, v, response);
        assert_eq!(acknowledged.error_code, 0);
        asked += 2;
    }
    asked
}
