//! Starts, runs and stops a node under unusual conditions of the kernel, the disk and its clients.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    path::PathBuf,
    time::Duration,
};

use compat_tests::{cluster::Broker, ctl, failing_calls::FailingCalls, tool};

const TIMEOUT: Duration = Duration::from_secs(20);
const DAY_MS: i64 = 24 * 3_600_000;

/// Some kernels refuse the timers that notice changes of the clock: gVisor did.
#[test]
fn held_records_are_delivered_without_the_timer_of_the_kernel() {
    let broker = Broker::start(&[]).unwrap();
    let failing = FailingCalls::attach(broker.pid(), "timerfd_settime", "EINVAL");
    if failing.is_none() {
        return;
    }
    for _ in 0..2 {
        let hold = ["produce", "t", "-v", "later", "--deliver-after", "300ms"];
        ctl::text(&broker, &hold).unwrap();
    }
    // The command reads the topic until both records were delivered.
    let read = ["consume", "t", "-F", "-n", "2", "-o", "json"];
    assert_eq!(ctl::text(&broker, &read).unwrap().lines().count(), 2);
    let (status, why) = tool::http_get(&broker.http, "/readyz").unwrap();
    assert_eq!(status, 200, "{why}");
}

#[test]
fn an_incomplete_request_does_not_delay_the_stop() {
    let mut broker = Broker::start(&[]).unwrap();
    let mut client = TcpStream::connect(&broker.http).unwrap();
    client.write_all(b"GET /healthz HTTP/1.1\r\n").unwrap();
    // When the node responds to a later connection, it has accepted this one.
    tool::http_get(&broker.http, "/healthz").unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let closed = std::thread::spawn(move || match client.read(&mut [0]) {
        Ok(0) => true,
        Ok(_) => false,
        Err(error) => error.kind() == ErrorKind::ConnectionReset,
    });
    assert_eq!(broker.stop().unwrap().code(), Some(0));
    assert!(closed.join().unwrap(), "the node waited for the client");
}

/// Users preload libfaketime to test delays such as "in three days".
#[test]
fn a_node_runs_with_the_clock_of_libfaketime() {
    let Some(library) = libfaketime() else {
        tool::skip("libfaketime is missing");
        return;
    };
    let preload = format!("LD_PRELOAD={}", library.display());
    let mut broker = Broker::start_by(&["env", &preload, "FAKETIME=+3d"]).unwrap();
    let due = (tool::now_ms() + 3 * DAY_MS + 500).to_string();
    let too_late = (tool::now_ms() + 4 * DAY_MS).to_string();
    for (value, at) in [("too late", &too_late), ("in three days", &due)] {
        let hold = ["produce", "t", "-v", value, "--deliver-at", at];
        ctl::text(&broker, &hold).unwrap();
    }
    let read = ["consume", "t", "-F", "-n", "1", "-o", "json"];
    let delivered = ctl::text(&broker, &read).unwrap();
    assert!(delivered.contains("in three days"), "{delivered}");
    assert_eq!(broker.stop().unwrap().code(), Some(0));
}

/// Returns the path of the library in Debian's package.
fn libfaketime() -> Option<PathBuf> {
    let folders = std::fs::read_dir("/usr/lib").ok()?.flatten();
    let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketime.so.1"));
    libraries.find(|library| library.exists())
}
