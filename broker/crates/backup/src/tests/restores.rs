//! Restores from a store that fails, or that has damaged objects.

use std::time::Duration;

use object_store::ObjectStoreExt;

use super::{store::Fault, *};

const PARTIAL: Choice = Choice {
    at: None,
    from: None,
    allows_partial: true,
    topic: None,
    except_id: None,
    needs_unique_topic: false,
};

/// Returns the name of the pack of a point.
async fn pack_of(cluster: &TestCluster, number: usize) -> String {
    let plan = Plan::new(cluster.bucket(), Choice::default())
        .await
        .unwrap();
    plan.generation()
        .name
        .pack(&plan.generation().points[number].packs[0])
}

async fn refusal(cluster: &TestCluster, bucket: Bucket) -> String {
    let verified = async {
        Plan::new(bucket, Choice::default())
            .await?
            .verify(|_| {})
            .await
    };
    let error = verified.await.unwrap_err();
    cluster.store.heal();
    format!("{error:#}")
}

/// Returns the choice that a message advises.
fn advised(message: &str) -> Option<Choice> {
    let (from, at) = message.split_once("add --from ")?.1.split_once(" --at ")?;
    let at = Some(TimestampMs(
        at.lines()
            .next()?
            .parse::<jiff::Timestamp>()
            .unwrap()
            .as_millisecond(),
    ));
    Some(Choice {
        at,
        from: Some(from.into()),
        ..Choice::default()
    })
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_for_an_outage_at_each_request_and_never_calls_it_damage() {
    let cluster = TestCluster::new();
    cluster.with_rounds(3).await;
    for first in 0.. {
        let waits = Arc::new(Mutex::new(0));
        let bucket = |seconds| {
            let waits = Arc::clone(&waits);
            cluster.bucket().waiting(
                Duration::from_secs(seconds),
                Box::new(move |_, _| *waits.lock() += 1),
            )
        };
        let has_failed = cluster.store.fail_from(first, 200, Fault::Outage);
        let plan = Plan::new(bucket(900), PARTIAL).await.unwrap();
        assert_eq!(cluster.units_of(&plan).await.unwrap().0, [3, 3]);
        assert_eq!(plan.warnings, [""; 0]);
        if !has_failed() {
            assert!(first > 10);
            break;
        }
        assert_eq!(*waits.lock(), 200);
        let _ = cluster.store.fail_from(first, usize::MAX, Fault::Outage);
        let why = refusal(&cluster, bucket(10)).await;
        assert!(
            why.contains("is unavailable") && !why.contains("--"),
            "{why}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_wrong_bit_of_a_pack_ends_only_the_partitions_that_it_touches() {
    let cluster = TestCluster::new();
    cluster.with_rounds(3).await;
    let pack = pack_of(&cluster, 1).await;
    for at in 0..cluster.store.bytes(&pack).await.len() {
        cluster.store.flip(&pack, at).await;
        let plan = Plan::new(cluster.bucket(), PARTIAL).await.unwrap();
        let (units, damage) = cluster.units_of(&plan).await.unwrap();
        let (expected, ended) = match at / cluster.unit_bytes {
            0 => ([1, 3], &["a-0"][..]),
            1 => ([3, 1], &["b-0"][..]),
            _ => ([1, 1], &["a-0", "b-0"][..]),
        };
        assert_eq!(units, expected, "{at}");
        let ended = ended
            .iter()
            .map(|name| ((*name).to_owned(), Offset(1)..Offset(3)))
            .collect::<Vec<_>>();
        assert_eq!((damage.packs.len(), damage.ended), (1, ended));
        cluster.store.flip(&pack, at).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_advises_only_a_point_that_can_be_restored() {
    // The second generation begins with the third unit.
    for (has_earlier, damaged, expected) in [
        (false, 0, None),
        (false, 1, Some(1)),
        (true, 0, Some(3)),
        (true, 1, Some(3)),
        (true, 2, Some(4)),
    ] {
        let cluster = TestCluster::new();
        cluster.facts.lock().retention_ms = i64::MAX;
        let mut controller = cluster.with_rounds(2).await;
        if has_earlier {
            controller.request_full(cluster.now()).unwrap();
        }
        for _ in 0..3 {
            assert!(cluster.round(&mut controller).await);
        }
        let pack = pack_of(&cluster, damaged).await;
        cluster
            .store
            .objects
            .delete(&pack.as_str().into())
            .await
            .unwrap();
        let why = refusal(&cluster, cluster.bucket()).await;
        assert!(
            [&pack, "a-0", "b-0", "--allow-partial"]
                .iter()
                .all(|part| why.contains(part)),
            "{why}"
        );
        let mut units = None;
        if let Some(choice) = advised(&why) {
            let plan = Plan::new(cluster.bucket(), choice).await.unwrap();
            plan.verify(|_| {}).await.unwrap();
            units = Some(cluster.units_of(&plan).await.unwrap().0[0]);
        }
        assert_eq!(units, expected, "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_point_is_lost_only_with_its_copy() {
    let cluster = TestCluster::new();
    cluster.with_rounds(3).await;
    for (number, names) in cluster.store.names("/points/").await.chunks(2).enumerate() {
        cluster.store.flip(&names[0], 9).await;
        let plan = Plan::new(cluster.bucket(), Choice::default())
            .await
            .unwrap();
        assert!(plan.warnings[0].contains("its copy is intact"));
        assert_eq!(cluster.units_of(&plan).await.unwrap().0, [3, 3]);
        cluster.store.flip(&names[1], 9).await;
        let why = refusal(&cluster, cluster.bucket()).await;
        assert!(
            why.contains(&names[0]) && advised(&why).is_some() == (number > 0),
            "{why}"
        );
        for name in names {
            cluster.store.flip(name, 9).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn later_partial_points_are_named() {
    let cluster = TestCluster::new();
    let mut controller = cluster.with_rounds(1).await;
    *cluster.is_offline.lock() = true;
    for _ in 0..2 {
        assert!(!cluster.round(&mut controller).await);
    }
    let plan = Plan::new(cluster.bucket(), Choice::default())
        .await
        .unwrap();
    assert_eq!(cluster.units_of(&plan).await.unwrap().0, [1, 1]);
    assert!(plan.warnings[0].ends_with(
        "--allow-partial takes the partial point of 1970-01-01T00:03:00Z: partition b-0 is offline"
    ));
    let plan = Plan::new(cluster.bucket(), PARTIAL).await.unwrap();
    assert_eq!(cluster.units_of(&plan).await.unwrap().0, [3, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_generation_that_vanishes_during_a_partial_restore_is_no_damage() {
    let cluster = TestCluster::new();
    cluster.with_rounds(2).await;
    let plan = Plan::new(cluster.bucket(), PARTIAL).await.unwrap();
    for name in cluster.store.names("").await {
        cluster.store.objects.delete(&name.into()).await.unwrap();
    }
    assert!(
        plan.verify(|_| {})
            .await
            .unwrap_err()
            .to_string()
            .contains("has vanished")
    );
}
