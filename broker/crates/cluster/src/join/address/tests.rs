use settings::{Config, load};

use super::*;

const ABC: &str = "cluster.seeds=a:1,b:1,c:1";
const OWN: (&str, &str) = ("a", "192.0.2.1");
const OTHERS: [(&str, &str); 2] = [("b", "192.0.2.2"), ("c", "192.0.2.3")];

fn config(settings: &[&str]) -> ClusterConfig {
    let settings = settings.iter().chain(&["cluster.secret=s"]);
    let settings: Vec<String> = settings.map(|s| (*s).to_owned()).collect();
    let config = Config::new(load(None, &[], &settings).unwrap()).unwrap();
    config.cluster.unwrap()
}

/// Describes the result on a machine with the addresses 192.0.2.1, 192.0.2.101 and `2001:db8::1`, whose resolver knows these hosts.
fn result(settings: &[&str], hosts: &[(&str, &str)]) -> String {
    let config = config(settings);
    let names = candidates(&config).iter().map(|name| {
        let (host, port) = name.rsplit_once(':').unwrap();
        let known = hosts.iter().filter(|(known, _)| *known == host);
        let ips = known.map(|(_, ip)| *ip).chain([host]);
        let ips = ips.filter_map(|ip| ip.parse().ok());
        let addresses = ips.map(|ip| SocketAddr::new(ip, port.parse().unwrap()));
        Resolved {
            name,
            addresses: addresses.collect(),
        }
    });
    let is_local = |address: SocketAddr| {
        let ip = address.ip();
        ip.is_loopback()
            || ["192.0.2.1", "192.0.2.101", "2001:db8::1"].contains(&ip.to_string().as_str())
    };
    match search(&config, &names.collect::<Vec<_>>(), is_local) {
        Ok(Search::Found(own)) => format!("{} as {}", own.listen, own.advertised),
        Ok(Search::Wait { why, fallback }) => match fallback {
            Some(own) => format!("waits, then {}: {why}", own.advertised),
            None => format!("waits: {why}"),
        },
        Err(error) => format!("fails: {error}"),
    }
}

#[track_caller]
fn assert_begins(result: &str, expected: &str) {
    assert!(result.starts_with(expected), "{result}");
}

#[tokio::test]
async fn the_seed_of_this_machine_is_the_address() {
    // The last two addresses belong to no machine.
    let seeds = "cluster.seeds=127.0.0.1:9093,198.51.100.1:9093,203.0.113.1:9093";
    for settings in [&[seeds][..], &[seeds, "cluster.listen=0.0.0.0:9093"]] {
        let found = find(&config(settings), &WaitReason::default()).await;
        assert_eq!(found.unwrap().advertised, "127.0.0.1:9093");
    }
}

#[test]
fn several_seeds_of_this_machine_need_the_setting() {
    let seeds = "cluster.seeds=127.0.0.1:1,127.0.0.2:1";
    assert_begins(&result(&[seeds], &[]), "fails: cluster.listen: several");
    let found = result(&[seeds, "cluster.listen=127.0.0.2:1"], &[]);
    assert_eq!(found, "127.0.0.2:1 as 127.0.0.2:1");
    assert_begins(&result(&[seeds, "cluster.listen=0.0.0.0:2"], &[]), "fails");
    let hosts = [("all", "127.0.0.1"), ("all", "127.0.0.2")];
    let shared = result(&["cluster.seeds=all:1"], &hosts);
    assert_begins(&shared, "fails: cluster.listen: several");
}

#[test]
fn a_node_waits_for_its_name_and_advertises_it() {
    for (listen, before, after) in [
        ("", "waits: cannot resolve a:1 yet", "192.0.2.1:1 as a:1"),
        ("0.0.0.0:1", "waits: cannot resolve a:1", "0.0.0.0:1 as a:1"),
        (
            "192.0.2.1:1",
            "waits, then 192.0.2.1:1: cannot resolve a:1",
            "192.0.2.1:1 as a:1",
        ),
    ] {
        let settings = [ABC, &format!("cluster.listen={listen}")];
        assert_begins(&result(&settings, &OTHERS), before);
        assert_eq!(result(&settings, &[OWN]), after);
    }
    let outdated = [("a", "192.0.2.9"), OTHERS[0], OTHERS[1]];
    assert_begins(&result(&[ABC], &outdated), "waits: none of cluster.seeds");
}

#[test]
fn a_node_that_is_no_seed_advertises_where_it_listens() {
    let fourth = ["cluster.seeds=b:1,c:1", "cluster.listen=192.0.2.1:1"];
    assert_eq!(result(&fourth, &OTHERS), "192.0.2.1:1 as 192.0.2.1:1");
    let other_port = [ABC, "cluster.listen=192.0.2.1:2"];
    assert_eq!(result(&other_port, &[]), "192.0.2.1:2 as 192.0.2.1:2");
}

#[test]
fn a_name_that_may_stand_for_several_nodes_is_not_advertised() {
    let hosts = [("all", "192.0.2.1"), ("all", "192.0.2.2")];
    for (seeds, hosts) in [
        ("cluster.seeds=all:1", &hosts[..]),
        ("cluster.seeds=all:1", &hosts[..1]),
        ("cluster.seeds=all:1,b:1", &hosts[..]),
    ] {
        assert_eq!(result(&[seeds], hosts), "192.0.2.1:1 as 192.0.2.1:1");
    }
    assert_begins(&result(&["cluster.seeds=all:1"], &hosts[1..]), "waits");
}

#[test]
fn a_name_with_an_address_in_each_family_is_advertised() {
    let hosts = [("localhost", "::1"), ("localhost", "127.0.0.1")];
    let alone = result(&["cluster.seeds=localhost:1"], &hosts);
    assert_eq!(alone, "[::1]:1 as localhost:1");
    let seeds = "cluster.seeds=localhost:1,localhost:2";
    let second = result(&[seeds, "cluster.listen=localhost:2"], &hosts);
    assert_eq!(second, "127.0.0.1:2 as localhost:2");
    let found = result(&[ABC], &[("a", "2001:db8::1"), OWN]);
    assert_eq!(found, "[2001:db8::1]:1 as a:1");
}

#[test]
fn a_node_does_not_listen_on_loopback_for_other_machines() {
    let hosts = [("a", "127.0.1.1"), OTHERS[0], OTHERS[1], OWN];
    let refused = result(&[ABC], &hosts[..3]);
    assert_begins(&refused, "fails: cluster.listen: a:1 resolves to 127.0.1.1");
    assert_eq!(result(&[ABC], &hosts), "192.0.2.1:1 as a:1");
    for listen in ["0.0.0.0:1", "192.0.2.1:1"] {
        let found = result(&[ABC, &format!("cluster.listen={listen}")], &hosts[..3]);
        assert_eq!(found, format!("{listen} as a:1"));
    }
    let only_seed = result(
        &["cluster.seeds=a:1", "cluster.listen=0.0.0.0:1"],
        &hosts[..1],
    );
    assert_eq!(only_seed, "0.0.0.0:1 as a:1");
}

#[test]
fn the_advertised_address_need_not_belong_to_the_machine() {
    let seeds = "cluster.seeds=198.51.100.1:1,198.51.100.2:1";
    let (listen, advertised) = (
        "cluster.listen=0.0.0.0:2",
        "cluster.advertised=198.51.100.1:1",
    );
    let found = result(&[seeds, listen, advertised], &[]);
    assert_eq!(found, "0.0.0.0:2 as 198.51.100.1:1");
    assert!(result(&[seeds, listen], &[]).contains("set cluster.advertised"));
    assert!(result(&[seeds, advertised], &[]).contains("set cluster.listen"));
    let by_name = ["cluster.seeds=all:1", "cluster.advertised=a:1"];
    assert_begins(&result(&by_name, &[]), "waits: cannot resolve a:1");
    assert_eq!(result(&by_name, &[OWN]), "192.0.2.1:1 as a:1");
}

#[test]
fn a_machine_in_two_networks_advertises_its_name() {
    let hosts = [("a", "192.0.2.101"), OWN, OTHERS[0], OTHERS[1]];
    let found = result(&[ABC, "cluster.listen=0.0.0.0:1"], &hosts);
    assert_eq!(found, "0.0.0.0:1 as a:1");
}
