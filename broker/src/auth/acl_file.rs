//! Reads the file of `bootstrap.acls.file`.
//!
//! ```toml
//! [[acl]]
//! principal = "User:app"
//! operations = ["write"]
//! topic = "orders"       # or group, transactional_id, cluster = true
//! pattern = "prefixed"   # the default is literal
//! permission = "deny"    # the default is allow
//! host = "10.0.0.7"      # the default is *
//! ```

use std::net::IpAddr;

use security::acl::{Acl, CLUSTER_NAME, Pattern, Permission, ResourceType, WILDCARD};
use serde::Deserialize;
use toml::Spanned;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    acl: Vec<Spanned<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    principal: String,
    operations: Vec<String>,
    topic: Option<String>,
    group: Option<String>,
    transactional_id: Option<String>,
    #[serde(default)]
    cluster: bool,
    pattern: Option<String>,
    permission: Option<String>,
    host: Option<String>,
}

/// Returns the ACLs of a file. An error names the line.
pub(super) fn parse(text: &str) -> Result<Vec<Acl>, String> {
    let text = text.trim_start_matches('\u{feff}');
    let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
    let mut acls = Vec::new();
    for entry in file.acl {
        let line = text
            .bytes()
            .take(entry.span().start)
            .filter(|byte| *byte == b'\n')
            .count()
            + 1;
        acls.extend(
            entry
                .into_inner()
                .acls()
                .map_err(|why| format!("the ACL at line {line}: {why}"))?,
        );
    }
    Ok(acls)
}

impl Entry {
    fn acls(self) -> Result<Vec<Acl>, String> {
        let resources = [
            (ResourceType::Topic, self.topic),
            (ResourceType::Group, self.group),
            (ResourceType::TransactionalId, self.transactional_id),
            (
                ResourceType::Cluster,
                self.cluster.then(|| CLUSTER_NAME.to_owned()),
            ),
        ];
        let mut resources = resources
            .into_iter()
            .filter_map(|(kind, name)| Some((kind, name?)));
        let (Some((resource_type, name)), None) = (resources.next(), resources.next()) else {
            return Err("name exactly one of topic, group, transactional_id and cluster".into());
        };
        if !self.principal.starts_with("User:") {
            return Err(format!(
                "the principal {:?} must have the form User:NAME",
                self.principal
            ));
        }
        if name != WILDCARD && name.contains(WILDCARD) {
            return Err(format!(
                "{name:?} is not a pattern: write the prefix without *, and pattern = \"prefixed\""
            ));
        }
        let host = self.host.unwrap_or_else(|| WILDCARD.into());
        if host != WILDCARD && host.parse::<IpAddr>().is_err() {
            return Err(format!("the host {host:?} must be an IP address or *"));
        }
        if self.operations.is_empty() {
            return Err("name at least one operation".into());
        }
        let pattern = self
            .pattern
            .map_or(Ok(Pattern::Literal), |text| text.parse())?;
        let permission = self
            .permission
            .map_or(Ok(Permission::Allow), |text| text.parse())?;
        let acls = self.operations.iter().map(|operation| {
            let acl = Acl {
                resource_type,
                pattern,
                name: name.clone(),
                principal: self.principal.clone(),
                host: host.clone(),
                operation: operation.parse()?,
                permission,
            };
            acl.refusal().map_or(Ok(acl), Err)
        });
        acls.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# ACLs\n[[acl]]\nprincipal = \"User:app\"\noperations = [\"write\", \"DESCRIBE_CONFIGS\"]\ntopic = \"orders\"\n";

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let acls = parse(&format!("\u{feff}{}", FILE.replace('\n', "\r\n"))).unwrap();
        let acls: Vec<String> = acls.iter().map(ToString::to_string).collect();
        assert_eq!(
            acls,
            [
                "Allow User:app from * Write on Topic:Literal:orders",
                "Allow User:app from * DescribeConfigs on Topic:Literal:orders"
            ]
        );
    }

    #[test]
    fn a_typo_is_named_with_its_line() {
        for (right, wrong, why) in [
            (
                "write",
                "wirte",
                r#"line 2: "wirte" is not one of All, Read, Write"#,
            ),
            ("topic =", "topics =", "line 5"),
            ("[[acl]]", "[[acls]]", "unknown field `acls`"),
            ("User:app", "app", "User:NAME"),
            ("orders", "orders*", "prefixed"),
            ("topic =", "cluster = true\ntopic =", "exactly one"),
            ("topic =", "host = \"10.0.0.0/8\"\ntopic =", "IP address"),
        ] {
            let error = parse(&FILE.replace(right, wrong)).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
