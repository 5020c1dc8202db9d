//! Asks all nodes for their problems, for `cluster health` and for the metrics.

use std::{sync::Arc, time::Duration};

use data_plane::Broker;
use strum::VariantArray;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{
    health::{self, Problem, Reason},
    report,
};

/// A scrape waits this long for a check, and then has the result of the last one.
const SCRAPE_WAIT: Duration = Duration::from_millis(250);
/// A result is kept this many times as long as its check took, so that scrapes cause little load.
const CACHE_TIME_FACTOR: u32 = 20;
const CACHE_TIME_MAX: Duration = Duration::from_secs(30);

/// The result of a check.
#[derive(Debug)]
pub struct Health {
    /// The problems, the most severe first.
    pub problems: Vec<Problem>,
    /// Settings that would be safer, although nothing is wrong.
    pub suggestions: Vec<String>,
}

/// Checks the cluster.
pub async fn of_cluster(broker: &Arc<Broker>) -> Health {
    let image = broker.metadata.image();
    let of_member = async {
        match &broker.member {
            Some(member) => {
                tokio::join!(member.unjoined_nodes(&image), member.lagging_voters(&image))
            }
            None => Default::default(),
        }
    };
    let (reports, (unjoined_nodes, lagging)) =
        tokio::join!(report::of_nodes(broker, &image, None), of_member);
    Health {
        suggestions: health::suggestions(&image, &reports),
        problems: health::problems_of_cluster(&image, reports, unjoined_nodes, &lagging),
    }
}

/// The time of the next check for the metrics. A running check has the lock.
#[derive(Clone, Debug, Default)]
pub struct NextCheck(Arc<Mutex<Option<Instant>>>);

/// Counts the problems of each reason for a scrape. Each node reports all of the cluster, so that an alert outlasts any node.
pub async fn update_metrics(broker: &Arc<Broker>, next: NextCheck) {
    let next = next.0.try_lock_owned().ok();
    let (broker, began) = (Arc::clone(broker), Instant::now());
    let Some(mut next) = next.filter(|next| next.is_none_or(|next| next <= began)) else {
        return;
    };
    let check = tokio::spawn(async move {
        let problems = of_cluster(&broker).await.problems;
        for reason in Reason::VARIANTS {
            broker.metrics.set_problems(
                reason.name(),
                problems
                    .iter()
                    .filter(|problem| problem.reason == *reason)
                    .count(),
            );
        }
        *next = Some(Instant::now() + (began.elapsed() * CACHE_TIME_FACTOR).min(CACHE_TIME_MAX));
    });
    let _ = timeout(SCRAPE_WAIT, check).await;
}
