//! Generations begin, end and are deleted while the store fails.

use std::{fs, time::Duration};

use object_store::{ObjectStoreExt, local::LocalFileSystem};
use tokio::time::{Instant, sleep};

use super::{store::Fault, *};

/// Three points, a full copy, and the deletion of the first generation. One or a few requests fail, each in turn.
#[tokio::test(start_paused = true)]
async fn no_failed_request_ends_a_generation_or_loses_a_point() {
    let faults = [
        (Fault::Outage, 1),
        (Fault::Outage, 4),
        (Fault::LostResponse, 1),
        (Fault::Refusal, 1),
    ];
    for ((fault, count), is_replaced) in faults
        .into_iter()
        .flat_map(|fault| [(fault, false), (fault, true)])
    {
        for first in 0.. {
            let (cluster, case) = (
                TestCluster::new(),
                format!("{count} {fault:?} from {first}, {is_replaced}"),
            );
            let has_failed = cluster.store.fail_from(first, count, fault);
            let (mut controller, mut acked, mut names) = (Controller::default(), None, Vec::new());
            for round in 0..10 {
                if round == 3 {
                    controller.request_full(cluster.now()).unwrap();
                }
                if cluster.round(&mut controller).await {
                    acked = Some(*cluster.units.lock());
                    names.extend(controller.status().generations);
                } else if is_replaced {
                    controller = Controller::default();
                }
                if let Some(acked) = acked {
                    assert!(
                        cluster
                            .restorable()
                            .await
                            .iter()
                            .all(|units| *units >= acked),
                        "{case}"
                    );
                }
                assert_eq!(cluster.store.names("loss").await, [""; 0], "{case}");
            }
            cluster.store.heal();
            assert!(cluster.round(&mut controller).await, "{case}");
            let status = controller.status();
            assert_eq!(
                (status.generations.len(), status.is_late),
                (1, false),
                "{case}"
            );
            names.sort();
            names.dedup();
            assert!(names.len() <= 2, "{case}: {names:?}");
            if !has_failed() {
                assert!(first > 50, "{case}");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_only_lists_has_lost_nothing() {
    for fault in [Fault::Outage, Fault::Refusal] {
        for part in ["/packs/", "/points/", "/"] {
            let cluster = TestCluster::new();
            let mut controller = cluster.with_rounds(2).await;
            let generations = controller.status().generations;
            cluster
                .store
                .fail(move |verb, path| (verb == "get" && path.contains(part)).then_some(fault));
            let is_complete = cluster.round(&mut controller).await;
            cluster.store.heal();
            // Objects that are refused while others are read have been archived.
            if fault == Fault::Outage || part != "/packs/" {
                assert!(is_complete == (part == "/packs/") && cluster.round(&mut controller).await);
                assert_eq!(
                    controller.status().generations,
                    generations,
                    "{fault:?} {part}"
                );
            } else {
                assert!(cluster.round(&mut controller).await);
                assert_ne!(controller.status().generations, generations);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_always_fails_stops_no_point_and_is_reported() {
    for folder in ["/packs/", "/points/00000001"] {
        let cluster = TestCluster::new();
        let mut controller = cluster.with_rounds(3).await;
        let failing = cluster.store.names(folder).await.remove(0);
        cluster
            .store
            .fail(move |verb, path| (verb == "get" && path == failing).then_some(Fault::Outage));
        for _ in 0..70 {
            assert!(cluster.round(&mut controller).await);
            sleep(Duration::from_mins(1)).await;
        }
        let (status, is_pack) = (controller.status(), folder == "/packs/");
        assert_eq!((status.is_late, status.generations.len()), (is_pack, 1));
        let choice = Choice {
            allows_partial: true,
            ..Choice::default()
        };
        let plan = Plan::new(cluster.bucket(), choice).await.unwrap();
        assert_eq!(
            cluster.units_of(&plan).await.unwrap().1.packs.len(),
            usize::from(is_pack)
        );
        controller.request_full(cluster.now()).unwrap();
        assert!(cluster.round(&mut controller).await && !controller.status().is_late);
    }
}

#[tokio::test(start_paused = true)]
async fn each_damaged_or_missing_object_begins_a_full_copy() {
    for (number, is_missing) in (0..6).flat_map(|number| [(number, false), (number, true)]) {
        let cluster = TestCluster::new();
        cluster.facts.lock().retention_ms = i64::MAX;
        let mut controller = cluster.with_rounds(3).await;
        let mut names = cluster.store.names("/").await;
        names.retain(|name| !name.contains("copy"));
        let name = &names[number];
        if is_missing {
            cluster
                .store
                .objects
                .delete(&name.as_str().into())
                .await
                .unwrap();
        } else {
            cluster.store.flip(name, 9).await;
        }
        assert!(cluster.round(&mut controller).await, "{name}");
        assert_eq!(cluster.restorable().await, [4, 4]);
        let damaged = &controller.status().generations[0];
        let has_next_point = !cluster
            .store
            .names(&format!("{damaged}/points/00000003"))
            .await
            .is_empty();
        assert!(
            has_next_point,
            "it gets points until the full copy is complete"
        );
        // The next controller continues the new generation.
        let status = cluster.with_rounds(1).await.status();
        assert_eq!(
            (status.generations.len(), status.is_late),
            (2, false),
            "{name}"
        );
    }
}

/// Returns a cluster whose generations take ten seconds to read, after it has begun the second one.
async fn with_large_successor() -> (TestCluster, Controller) {
    let cluster = TestCluster {
        unit_bytes: 100_000,
        ..TestCluster::new()
    };
    cluster.facts.lock().bytes_per_second = 100_000;
    let mut controller = cluster.with_rounds(4).await;
    controller.request_full(cluster.now()).unwrap();
    assert!(cluster.round(&mut controller).await);
    (cluster, controller)
}

#[tokio::test(start_paused = true)]
async fn no_generation_is_deleted_before_its_successor_is_verified() {
    for is_damaged in [false, true] {
        let (cluster, _) = with_large_successor().await;
        cluster.facts.lock().retention_ms = i64::MAX;
        let mut controller = cluster.with_rounds(1).await;
        controller.request_full(cluster.now()).unwrap();
        assert!(cluster.round(&mut controller).await);
        cluster.with_rounds(8).await;
        let [.., before, newest] = &controller.status().generations[..] else {
            panic!()
        };
        if is_damaged {
            let packs = cluster.store.names(&format!("{newest}/packs")).await;
            cluster.store.flip(&packs[0], 0).await;
        }
        cluster.facts.lock().retention_ms = 0;
        let (mut controller, began) = (Controller::default(), Instant::now());
        let read = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&read);
        cluster.store.fail(move |verb, path| {
            seen.lock()
                .extend((verb == "get" && path.contains("/packs/")).then(|| path.to_owned()));
            None
        });
        let needed = cluster.store.names(&format!("{newest}/packs")).await;
        while !cluster.store.names(before).await.is_empty() {
            cluster.round(&mut controller).await;
            for _ in 0..10 {
                controller.scrub_between_rounds(cluster.now()).await;
                sleep(Duration::from_secs(1)).await;
            }
        }
        let generations = controller.status().generations;
        assert_eq!(generations.contains(newest), !is_damaged);
        if is_damaged {
            // A pass begins at a random object, so it can meet the damage at once. The full copy that follows is the successor.
            let successor = generations.last().unwrap();
            assert!(read.lock().iter().any(|pack| pack.contains(successor)));
        } else {
            assert!(
                began.elapsed() > Duration::from_secs(20),
                "the rate limits the reads"
            );
            assert!(needed.iter().all(|pack| read.lock().contains(pack)));
        }
        assert_eq!(cluster.restorable().await, [*cluster.units.lock(); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_damages_each_generation_is_not_filled() {
    let cluster = TestCluster::new();
    let mut controller = cluster.with_rounds(1).await;
    cluster
        .store
        .fail(|verb, path| (verb == "get" && path.contains("/packs/")).then_some(Fault::Refusal));
    for _ in 0..30 {
        assert!(!cluster.round(&mut controller).await);
    }
    assert_eq!(cluster.store.names("loss").await.len(), 10);
    assert!(
        controller
            .status()
            .problem
            .unwrap()
            .contains("10 generations were damaged")
    );
    cluster.store.heal();
    controller.request_full(cluster.now()).unwrap();
    assert!(cluster.round(&mut controller).await);
}

#[tokio::test(start_paused = true)]
async fn vanished_backups_are_late_until_they_return_or_are_given_up() {
    for (returns, is_restarted) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster = TestCluster::new();
        let mut controller = cluster.with_rounds(2).await;
        let (mounted, generations) = (
            std::mem::take(&mut cluster.store),
            controller.status().generations,
        );
        for _ in 0..3 {
            if is_restarted {
                controller = Controller::default();
            }
            assert!(cluster.round(&mut controller).await);
            let status = controller.status();
            assert!(
                status.is_late
                    && status
                        .problem
                        .unwrap()
                        .contains(&format!("{} has vanished", generations[0]))
            );
        }
        if returns {
            cluster.store = mounted;
        } else {
            controller.request_full(cluster.now()).unwrap();
        }
        assert!(cluster.round(&mut controller).await);
        let status = controller.status();
        assert_eq!(
            (
                status.is_late,
                status.problem,
                status.generations == generations
            ),
            (false, None, returns)
        );
        assert_eq!(cluster.restorable().await, [6, 6]);
        cluster.store = FaultyStore::default();
        cluster.url = "s3://another".into();
        assert!(cluster.round(&mut controller).await && !controller.status().is_late);
    }
}

#[tokio::test(start_paused = true)]
async fn a_folder_without_hard_links_is_named() {
    let cluster = TestCluster {
        url: "file:///mnt/backup".into(),
        ..TestCluster::new()
    };
    cluster
        .store
        .fail(|verb, _| (verb == "create").then_some(Fault::Refusal));
    let mut controller = Controller::default();
    assert!(!cluster.round(&mut controller).await);
    assert!(
        controller
            .status()
            .problem
            .unwrap()
            .contains("has no hard links")
    );
    assert_eq!(cluster.store.names("").await, [""; 0]);
}

#[tokio::test]
async fn a_deletion_continues_in_steps_and_leaves_no_interrupted_upload() {
    let root = tempfile::tempdir().unwrap();
    let packs = root.path().join("cluster/generation/packs");
    fs::create_dir_all(&packs).unwrap();
    for name in (0..600)
        .map(|number| number.to_string())
        .chain(["killed#1".into()])
    {
        fs::write(packs.join(name), "").unwrap();
    }
    let store = LocalFileSystem::new_with_prefix(&root).unwrap();
    let bucket = Bucket::of(Arc::new(store), root.path().to_str().unwrap());
    for is_done in [false, true] {
        assert_eq!(
            bucket
                .delete_all("cluster/generation/packs", Instant::now())
                .await
                .unwrap(),
            is_done
        );
    }
    assert_eq!(bucket.folders("cluster").await.unwrap(), [""; 0]);
}
