//! The settings of ACLs, quotas and the first user.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use security::{quota::Windows, secret::Secret};

use crate::{ConfigError, Loaded};

const AUTHORIZERS: [&str; 2] = [
    "StandardAuthorizer",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
];

/// The settings that decide what clients may do.
#[derive(Clone, Debug)]
pub struct AccessConfig {
    /// Whether `authorizer.class.name` turns ACLs on.
    pub has_authorizer: bool,
    /// `super.users`
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_if_no_acl: bool,
    /// `bootstrap.user`
    pub first_user: Option<String>,
    /// `bootstrap.password` or `bootstrap.password.file`. It is needed only while there is no user.
    pub first_password: Option<Password>,
    /// `bootstrap.acls.file`
    pub first_acls: Option<PathBuf>,
    /// `quota.window.*`
    pub quota_windows: Windows,
}

/// The source of a password.
#[derive(Clone, Debug)]
pub enum Password {
    /// The setting has the password.
    Text(Secret),
    /// A file has the password.
    File(PathBuf),
}

impl AccessConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let authorizer = l.given("authorizer.class.name");
        if authorizer.is_some_and(|name| !AUTHORIZERS.contains(&name)) {
            return Err(l.invalid(
                "authorizer.class.name",
                "only StandardAuthorizer is supported",
            ));
        }
        let first_acls = l.given("bootstrap.acls.file");
        if first_acls.is_some() && authorizer.is_none() {
            return Err(l.invalid(
                "bootstrap.acls.file",
                "ACLs have no effect without authorizer.class.name=StandardAuthorizer",
            ));
        }
        let super_users = l
            .text("super.users")
            .split(';')
            .map(str::trim)
            .filter(|user| !user.is_empty());
        let super_users: BTreeSet<String> = super_users.map(Into::into).collect();
        if super_users
            .iter()
            .any(|user| !user.starts_with("User:") || user.replace(' ', "").contains(",User:"))
        {
            return Err(l.invalid(
                "super.users",
                "expected User:NAME, and semicolons between several users",
            ));
        }
        let first_password = match (
            l.given("bootstrap.password"),
            l.given("bootstrap.password.file"),
        ) {
            (Some(_), Some(_)) => {
                return Err(l.invalid(
                    "bootstrap.password.file",
                    "set either this or bootstrap.password",
                ));
            }
            (Some(text), None) => Some(Password::Text(Secret::new(text))),
            (None, file) => file.map(|file| Password::File(file.into())),
        };
        let first_user = l.given("bootstrap.user");
        if first_password.is_some() && first_user.is_none() {
            return Err(l.invalid("bootstrap.user", "needed, because its password is set"));
        }
        Ok(Self {
            has_authorizer: authorizer.is_some(),
            super_users,
            allow_if_no_acl: l.flag("allow.everyone.if.no.acl.found")?,
            first_user: first_user.map(Into::into),
            first_password,
            first_acls: first_acls.map(Into::into),
            quota_windows: Windows {
                count: l.number("quota.window.num")?,
                length: Duration::from_secs(l.number("quota.window.size.seconds")?),
            },
        })
    }
}
