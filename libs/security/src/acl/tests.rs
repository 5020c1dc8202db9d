//! Checks Kafka's rules one by one. `compat-tests` compares random sets of ACLs with Kafka's own authorizer.

use super::{
    Operation::{Describe, DescribeConfigs, Read, Write},
    *,
};
use crate::Session;

/// Parses "PERMISSION PRINCIPAL HOST OPERATION PATTERN NAME".
fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    Acl {
        permission: words[0].parse().unwrap(),
        principal: format!("User:{}", words[1]),
        host: words[2].into(),
        operation: words[3].parse().unwrap(),
        pattern: words[4].parse().unwrap(),
        name: words[5].into(),
        resource_type: ResourceType::Topic,
    }
}

fn acls(texts: &[&str]) -> Acls {
    texts.iter().copied().map(acl).collect::<Vec<_>>().into()
}

fn alice() -> Session {
    Session::anonymous(&"L".into(), "::1".parse().unwrap()).logged_in("alice", "PLAIN")
}

#[test]
fn decisions_follow_kafkas_rules() {
    for (set, operation, topic, if_no_acl, expected) in [
        (&[][..], Read, "t", false, false),
        (&[], Read, "t", true, true),
        (&["allow bob * write literal t"], Read, "t", true, false),
        (&["allow bob * write prefixed t"], Read, "u", true, true),
        (
            &["allow alice * read literal t"],
            Describe,
            "t",
            false,
            true,
        ),
        (
            &["allow alice * read literal t"],
            DescribeConfigs,
            "t",
            false,
            false,
        ),
        (
            &["allow alice * alter-configs literal t"],
            DescribeConfigs,
            "t",
            false,
            true,
        ),
        (
            &["allow * * all literal *", "deny alice * read literal t"],
            Read,
            "t",
            false,
            false,
        ),
        (
            &["allow * * all literal *", "deny alice * read literal t"],
            Describe,
            "t",
            false,
            true,
        ),
        (
            &["allow alice * read literal abc", "deny * * all prefixed a"],
            Read,
            "abc",
            false,
            false,
        ),
        (&["allow alice * read prefixed *"], Read, "t", false, false),
        (
            &[
                "allow alice * read prefixed a",
                "allow bob * read prefixed aa",
                "deny * * all prefixed abd",
            ],
            Read,
            "abe",
            false,
            true,
        ),
        (
            &[
                "allow alice * read prefixed ä",
                "allow bob * read prefixed ää",
            ],
            Read,
            "äö",
            false,
            true,
        ),
        (
            &["allow alice 0:0:0:0:0:0:0:1 read literal t"],
            Read,
            "t",
            false,
            true,
        ),
        (
            &["allow alice 127.0.0.1 read literal t"],
            Read,
            "t",
            false,
            false,
        ),
    ] {
        let acls = acls(set);
        let decision = acls.decide(&alice(), operation, Resource::topic(topic), if_no_acl);
        assert_eq!(decision.allowed, expected, "{set:?} {operation} {topic}");
    }
}

#[test]
fn any_topic_may_be_written_unless_each_allow_is_denied() {
    for (set, expected) in [
        (&["allow alice * write literal t"][..], true),
        (
            &[
                "allow alice * write literal t",
                "deny alice * all literal *",
            ],
            false,
        ),
        (
            &[
                "allow alice * write literal tt",
                "deny alice * write prefixed t",
            ],
            false,
        ),
        (
            &[
                "allow alice * write prefixed t",
                "deny alice * write literal t",
            ],
            true,
        ),
        (&["allow alice * read literal t"], false),
    ] {
        let allows = acls(set).allows_any(&alice(), Write, ResourceType::Topic, false);
        assert_eq!(allows, expected, "{set:?}");
    }
}

#[test]
fn a_removed_acl_does_not_protect_its_resource() {
    let mut set = acls(&["allow bob * read literal t"]);
    set.remove(&acl("allow bob * read literal t"));
    assert!(set.is_empty());
    assert!(
        set.decide(&alice(), Read, Resource::topic("t"), true)
            .allowed
    );
}

#[test]
fn a_filter_with_match_finds_all_acls_of_a_resource() {
    let set = acls(&[
        "allow a * read literal *",
        "allow a * read prefixed or",
        "allow a * read literal or",
    ]);
    let count = |pattern, name: &str| {
        let filter = AclFilter {
            pattern,
            name: Some(name.into()),
            ..AclFilter::default()
        };
        set.iter().filter(|acl| filter.matches(acl)).count()
    };
    assert_eq!(count(PatternFilter::Match, "orders"), 2);
    assert_eq!(count(PatternFilter::Any, "or"), 2);
    assert_eq!(count(PatternFilter::Exact(Pattern::Literal), "or"), 1);
}
