//! The APIs that only return errors. `oracle/cases/features_off.py` compares their responses with Kafka's.

use compat_tests::cluster::Broker;
use kafka_compat::{
    fields::FieldWriter,
    protocol::{error::ResponseError as Kafka, messages::ApiKey},
};

use super::{Raw, Reaction, frame, send, versions};

/// Sends a request, and checks that the first error code of the response is this one. `at` is its position behind the header.
fn refused(broker: &Broker, (api, version): (ApiKey, i16), body: &[u8], at: usize, code: Kafka) {
    let request = frame(api, version, &Raw(body.to_vec()));
    let Reaction::Answered(answer) = send(&broker.kafka, &request).unwrap() else {
        panic!("{api:?} version {version}: no answer\n{}", broker.log());
    };
    let at = at
        + if api.response_header_version(version) >= 1 {
            5
        } else {
            4
        };
    let expected = code.code().to_be_bytes();
    assert_eq!(
        answer.get(at..at + 2),
        Some(&expected[..]),
        "{api:?} version {version}"
    );
}

/// Sends the requests. Returns their number.
pub(super) fn of_features_off(broker: &Broker) -> i16 {
    let mut asked = 0;
    let mut each = |api, at, code, body: &dyn Fn(i16, FieldWriter) -> FieldWriter| {
        for version in versions(api) {
            let body = if api.request_header_version(version) >= 2 {
                body(version, FieldWriter::flexible()).tags([])
            } else {
                body(version, FieldWriter::new())
            };
            refused(broker, (api, version), &body.finish(), at, code);
            asked += 1;
        }
    };
    let no_login = Kafka::DelegationTokenRequestNotAllowed;
    each(
        ApiKey::CreateDelegationToken,
        0,
        no_login,
        &|version, out| {
            let out = if version >= 3 { out.null().null() } else { out };
            out.bytes(&[]).i64(-1)
        },
    );
    for api in [ApiKey::RenewDelegationToken, ApiKey::ExpireDelegationToken] {
        each(api, 0, no_login, &|_, out| out.bytes(b"hmac").i64(-1));
    }
    each(ApiKey::DescribeDelegationToken, 0, no_login, &|_, out| {
        out.null()
    });
    each(
        ApiKey::UnregisterBroker,
        4,
        Kafka::InvalidRequest,
        &|_, out| out.i32(1),
    );
    let id = uuid::Uuid::from_u128(1);
    each(
        ApiKey::AddRaftVoter,
        4,
        Kafka::UnsupportedVersion,
        &|version, out| {
            let out = out.null().i32(1_000).i32(2).uuid(id).bytes(&[]);
            if version >= 1 { out.bool(true) } else { out }
        },
    );
    each(
        ApiKey::RemoveRaftVoter,
        4,
        Kafka::UnsupportedVersion,
        &|_, out| out.null().i32(2).uuid(id),
    );
    for api in (83..=87).map(|key| ApiKey::try_from(key).unwrap()) {
        // Two lengths, the topic id and the partition come before the code.
        each(api, 22, Kafka::NotCoordinator, &|version, out| {
            let out = out.string("g").i8(2).uuid(id).i8(2).i32(0);
            let out = match api {
                ApiKey::InitializeShareGroupState => out.i32(0).i64(0),
                ApiKey::WriteShareGroupState if version == 0 => out.i32(0).i32(0).i64(0).bytes(&[]),
                ApiKey::WriteShareGroupState => out.i32(0).i32(0).i64(0).i32(0).bytes(&[]),
                ApiKey::DeleteShareGroupState => out,
                _ => out.i32(0),
            };
            out.tags([]).tags([])
        });
    }
    asked
}
