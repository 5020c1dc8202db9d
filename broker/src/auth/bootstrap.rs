//! Creates the first user, the first ACLs, and the users of `chronosdb user add`, before the node serves clients.

use std::{fs::File, path::Path, sync::Arc};

use anyhow::{Context, anyhow, bail};
use data_plane::{Broker, auth::Caller};
use kafka_handlers::change_access;
use metadata::{AccessCommand, NewUser};
use security::{acl::Acl, users::SecretKey};
use settings::{AccessConfig, Password};
use tracing::{info, warn};

use super::{acl_file, user_file};

/// The first user and the first ACLs, as the settings name them.
#[derive(Debug)]
pub struct Bootstrap {
    /// The password may be gone after the first start, so an error counts only while there is no user.
    user: Option<anyhow::Result<NewUser>>,
    acls: Vec<Acl>,
}

impl Bootstrap {
    /// Reads the files. Blocks on the disk.
    pub fn read(config: &AccessConfig) -> anyhow::Result<Self> {
        let user = config.first_user.as_ref().map(|name| {
            let password = match &config.first_password {
                None => bail!(
                    "bootstrap.user={name}: set bootstrap.password.file or bootstrap.password, too"
                ),
                Some(Password::Text(text)) => text.expose().to_owned(),
                Some(Password::File(path)) => {
                    let password = File::open(path)
                        .map_err(Into::into)
                        .and_then(user_file::password_of);
                    password
                        .with_context(|| format!("bootstrap.password.file={}", path.display()))?
                }
            };
            Ok(NewUser::with_password(name, &password, true))
        });
        let acls = config.first_acls.as_ref().map(|path| {
            let acls = std::fs::read_to_string(path)
                .map_err(|error| error.to_string())
                .and_then(|text| acl_file::parse(&text));
            acls.map_err(|why| anyhow!("bootstrap.acls.file={}: {why}", path.display()))
        });
        Ok(Self {
            user,
            acls: acls.transpose()?.unwrap_or_default(),
        })
    }

    /// Adds to the metadata what it lacks. `folder` is the data folder of the node.
    pub async fn apply(self, broker: &Arc<Broker>, folder: &Path) -> anyhow::Result<()> {
        let change = async |command: AccessCommand| {
            let changes = command.describe(&broker.metadata.image().access);
            let changed = change_access(broker, &Caller::node(), command).await;
            changed.map_err(|(_, why)| anyhow!("cannot create the first users and ACLs: {why}"))?;
            for change in changes {
                info!(target: telemetry::AUDIT, change, "changed at the start");
            }
            anyhow::Ok(())
        };
        let add = |user, only_first| AccessCommand::AddUser {
            user,
            only_first,
            salt_key: SecretKey::random(),
        };
        let access = Arc::clone(&broker.metadata.image().access);
        if let Some(user) = self.user.filter(|_| access.users.by_name().is_empty()) {
            change(add(user?, true)).await?;
        }
        if access.acls.is_empty() && !self.acls.is_empty() {
            change(AccessCommand::CreateAcls {
                acls: self.acls,
                only_first: true,
            })
            .await?;
        } else if self
            .acls
            .iter()
            .any(|acl| !access.acls.iter().any(|known| known == acl))
        {
            warn!(
                "bootstrap.acls.file has ACLs that the cluster lacks; the file is used only while there is no ACL, so add them with chronosctl acl add"
            );
        }
        let waiting = user_file::read(folder)?;
        if !waiting.is_empty() {
            for user in waiting {
                change(add(user, false)).await?;
            }
            user_file::remove(folder).context("cannot remove new-users.json")?;
        }
        let mut logins = broker
            .auth
            .listeners
            .kafka
            .iter()
            .filter_map(|listener| listener.sasl.as_ref());
        if logins.any(|sasl| sasl.takes_passwords())
            && broker.metadata.image().access.users.by_name().is_empty()
        {
            warn!(
                "there is no user, so nobody can log in with a password; set CHRONOS_BOOTSTRAP_USER and CHRONOS_BOOTSTRAP_PASSWORD_FILE"
            );
        }
        Ok(())
    }
}
