//! The users, ACLs and quotas of the cluster, and their changes.

use std::{collections::BTreeSet, fmt, sync::Arc};

use security::{
    acl::{Acl, Acls},
    quota::{Entity, Kind, Quotas, Value},
    scram::{Credential, Hash},
    users::{Credentials, SecretKey, Users},
};
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// The users, ACLs and quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    /// The users that have a password.
    pub users: Arc<Users>,
    /// The names of users that may do everything until they are deleted, besides those of `super.users`.
    pub super_users: BTreeSet<String>,
    /// The ACLs.
    pub acls: Arc<Acls>,
    /// The quotas.
    pub quotas: Arc<Quotas>,
}

impl Access {
    /// Returns whether the cluster has never had a user, and has no ACL or quota.
    pub fn is_unused(&self) -> bool {
        self.acls.is_empty()
            && self.quotas.by_entity().is_empty()
            && *self.users == Users::default()
    }
}

/// A user that the operator adds outside of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewUser {
    /// The name.
    pub name: String,
    /// The credentials. They replace those that the user has.
    pub credentials: Credentials,
    /// Whether the user becomes a super user.
    pub is_super: bool,
}

impl NewUser {
    /// Returns a user who can log in with each SCRAM mechanism.
    pub fn with_password(name: &str, password: &str, is_super: bool) -> Self {
        let credentials = Hash::ALL.map(|hash| (hash, Credential::of_password(hash, password)));
        Self {
            name: name.into(),
            credentials: credentials.into(),
            is_super,
        }
    }
}

/// A change of users, ACLs or quotas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessCommand {
    /// Adds a user.
    AddUser {
        /// The user.
        user: NewUser,
        /// Whether nothing changes if there is any user.
        only_first: bool,
        /// The key for the salts of unknown users. Only the first one counts.
        salt_key: SecretKey,
    },
    /// Sets or removes credentials.
    AlterCredentials {
        /// The user, the mechanism and the new credential.
        changes: Vec<(String, Hash, Option<Credential>)>,
        /// The key for the salts of unknown users. Only the first one counts.
        salt_key: SecretKey,
    },
    /// Adds ACLs.
    CreateAcls {
        /// The ACLs.
        acls: Vec<Acl>,
        /// Whether nothing changes if there is any ACL.
        only_first: bool,
    },
    /// Removes ACLs.
    DeleteAcls(Vec<Acl>),
    /// Sets or removes quotas.
    AlterQuotas(Vec<(Entity, Kind, Option<Value>)>),
}

impl AccessCommand {
    pub(super) fn apply(self, access: &mut Access) -> Outcome {
        match self {
            Self::AddUser {
                only_first: true, ..
            } if !access.users.by_name().is_empty() => {}
            Self::CreateAcls {
                only_first: true, ..
            } if !access.acls.is_empty() => {}
            Self::AddUser { user, salt_key, .. } => {
                let NewUser {
                    name,
                    credentials,
                    is_super,
                } = user;
                access.super_users.extend(is_super.then(|| name.clone()));
                let changes = credentials
                    .into_iter()
                    .map(|(hash, credential)| (name.clone(), hash, Some(credential)));
                return Self::AlterCredentials {
                    changes: changes.collect(),
                    salt_key,
                }
                .apply(access);
            }
            Self::AlterCredentials { changes, salt_key } => {
                let users = Arc::make_mut(&mut access.users);
                users.init_salt_key(salt_key);
                for (user, hash, credential) in changes {
                    users.set(&user, hash, credential);
                }
                access
                    .super_users
                    .retain(|name| users.by_name().contains_key(name));
            }
            Self::CreateAcls { acls, .. } => {
                for acl in acls {
                    Arc::make_mut(&mut access.acls).insert(acl);
                }
            }
            Self::DeleteAcls(acls) => {
                for acl in &acls {
                    Arc::make_mut(&mut access.acls).remove(acl);
                }
            }
            Self::AlterQuotas(changes) => {
                for (entity, kind, value) in changes {
                    Arc::make_mut(&mut access.quotas).set(&entity, kind, value);
                }
            }
        }
        Outcome::Done
    }

    /// Describes each change for the audit log, without secrets. `before` is the state without the command.
    pub fn describe(&self, before: &Access) -> Vec<String> {
        match self {
            Self::AddUser { user, .. } => {
                let kind = if user.is_super { "super user" } else { "user" };
                vec![format!("added the {kind} {}", user.name)]
            }
            Self::AlterCredentials { changes, .. } => {
                let shown =
                    |credential: Option<&Credential>| credential.map_or("none", |_| "[hidden]");
                let changes = changes.iter().map(|(user, hash, new)| {
                    let old = shown(before.users.get(user, *hash));
                    format!(
                        "{} of user {user}: {old} -> {}",
                        hash.mechanism(),
                        shown(new.as_ref())
                    )
                });
                changes.collect()
            }
            Self::CreateAcls { acls, .. } => acls
                .iter()
                .map(|acl| format!("created the ACL {acl}"))
                .collect(),
            Self::DeleteAcls(acls) => acls
                .iter()
                .map(|acl| format!("deleted the ACL {acl}"))
                .collect(),
            Self::AlterQuotas(changes) => {
                let shown = |value: Option<&Value>| {
                    value.map_or_else(|| "none".into(), |value| value.get().to_string())
                };
                let changes = changes.iter().map(|(entity, kind, new)| {
                    let old = shown(
                        before
                            .quotas
                            .by_entity()
                            .get(entity)
                            .and_then(|values| values.get(kind)),
                    );
                    format!(
                        "{} of {entity}: {old} -> {}",
                        kind.name(),
                        shown(new.as_ref())
                    )
                });
                changes.collect()
            }
        }
    }
}

impl fmt::Display for AccessCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AddUser { .. } | Self::AlterCredentials { .. } => "alter users",
            Self::CreateAcls { .. } | Self::DeleteAcls(_) => "alter ACLs",
            Self::AlterQuotas(_) => "alter quotas",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_user_is_added_once_and_is_a_super_user_until_it_is_deleted() {
        let mut access = Access::default();
        for name in ["first", "second"] {
            let user = NewUser::with_password(name, "secret", true);
            AccessCommand::AddUser {
                user,
                only_first: true,
                salt_key: SecretKey::random(),
            }
            .apply(&mut access);
        }
        assert_eq!(access.users.by_name().keys().collect::<Vec<_>>(), ["first"]);
        let stored = serde_json::to_string(&access).unwrap();
        assert_eq!(serde_json::from_str::<Access>(&stored).unwrap(), access);
        for (hash, is_super) in [(Hash::Sha256, true), (Hash::Sha512, false)] {
            let changes = vec![("first".to_owned(), hash, None)];
            AccessCommand::AlterCredentials {
                changes,
                salt_key: SecretKey::random(),
            }
            .apply(&mut access);
            assert_eq!(access.super_users.contains("first"), is_super);
        }
    }
}
