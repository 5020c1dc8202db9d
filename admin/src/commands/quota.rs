//! `chronosctl quota set|list|delete`: limits of users, client ids and addresses, over Kafka's protocol.

use std::{collections::BTreeMap, net::IpAddr, process::ExitCode};

use admin_client::{
    endpoint::Endpoint,
    key_value::{key_value, refuse_repeated},
    wire::{self, Cluster, Code, Connection},
};
use anyhow::{Context, ensure};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest,
    alter_client_quotas_request::{EntityData, EntryData, OpData},
};
use output::Format;
use security::{
    acl::{Operation, Resource},
    quota::{Entity, Kind, Name, Value},
};
use serde::Serialize;

use super::confirm;

/// A command about quotas.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Set quotas of a user, a client id, both, or an IP address
    Set {
        /// The clients.
        #[command(flatten)]
        clients: QuotaClients,
        /// The names and the values of the quotas.
        #[arg(
            required = true,
            value_name = "QUOTA=VALUE",
            value_parser = quota,
            help = "The quotas: producer_byte_rate and consumer_byte_rate in bytes per second, request_percentage, controller_mutation_rate, or connection_creation_rate for an address"
        )]
        quotas: Vec<(String, f64)>,
    },
    /// List quotas: all, or those that name a user, a client id or an address
    List(QuotaClients),
    /// Delete quotas of a user, a client id, both, or an IP address
    Delete {
        /// The clients.
        #[command(flatten)]
        clients: QuotaClients,
        /// The quotas [default: all]
        #[arg(value_name = "QUOTA", value_parser = kind)]
        quotas: Vec<String>,
    },
}

/// The options that name the clients of a quota.
#[derive(Debug, Args)]
pub struct QuotaClients {
    /// The user
    #[arg(short, long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// The client id
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// The IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = NOT_WITH_IP)]
    ip: Option<IpAddr>,
    /// Each IP address that has no quota of its own
    #[arg(long, conflicts_with = "ip", conflicts_with_all = NOT_WITH_IP)]
    default_ip: bool,
}

const NOT_WITH_IP: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];

/// The values of quotas by their names.
type Values = BTreeMap<String, f64>;

#[derive(Serialize)]
struct Row<'a> {
    user: Option<&'a str>,
    client_id: Option<&'a str>,
    ip: Option<&'a str>,
    quota: &'a str,
    value: serde_json::Value,
}

fn kind(text: &str) -> Result<String, String> {
    let kind = Kind::of(&text.replace('-', "_")).map(|kind| kind.name().to_owned());
    kind.ok_or_else(|| format!("the quotas are {}", Kind::ALL.map(Kind::name).join(", ")))
}

fn quota(text: &str) -> Result<(String, f64), String> {
    let (name, value) = key_value(text)?;
    let name = kind(&name)?;
    let number = value.parse().ok().and_then(Value::new);
    let number = number.ok_or_else(|| format!("'{value}' is not a number above 0"))?;
    Ok((name, number.get()))
}

impl QuotaClients {
    fn entity(self) -> Entity {
        let name = |name: Option<String>, is_default: bool| {
            name.map(Name::Exact)
                .or(is_default.then_some(Name::Default))
        };
        Entity {
            user: name(self.user, self.default_user),
            client_id: name(self.client_id, self.default_client_id),
            ip: name(self.ip.map(|ip| ip.to_string()), self.default_ip),
        }
    }

    fn required_entity(self) -> anyhow::Result<Entity> {
        let entity = self.entity();
        ensure!(
            entity != Entity::default(),
            "give --user, --client-id or --ip, or one of --default-user, --default-client-id and --default-ip"
        );
        Ok(entity)
    }
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    command: QuotaCommand,
) -> anyhow::Result<ExitCode> {
    match command {
        QuotaCommand::Set { clients, quotas } => {
            super::user::warn_of_mistyped(clients.user.as_deref().unwrap_or_default());
            let entity = clients.required_entity()?;
            refuse_repeated(quotas.iter().map(|(name, _)| name))?;
            let values = Values::from_iter(quotas);
            let mut cluster = Cluster::connect(bootstrap).await?;
            alter(cluster.controller().await?, &entity, &values, false).await?;
            output::note(format, "set:");
            print(format, [(&entity, &values)])?;
        }
        QuotaCommand::List(clients) => {
            let wanted = clients.entity();
            let mut cluster = Cluster::connect(bootstrap).await?;
            let mut quotas = all(cluster.controller().await?, Operation::DescribeConfigs).await?;
            quotas.retain(|entity, _| {
                wanted
                    .parts()
                    .all(|part| entity.parts().any(|own| own == part))
            });
            print(format, &quotas)?;
        }
        QuotaCommand::Delete { clients, quotas } => {
            let entity = clients.required_entity()?;
            let mut cluster = Cluster::connect(bootstrap).await?;
            let controller = cluster.controller().await?;
            let mut existing = all(controller, Operation::AlterConfigs).await?;
            let mut values = existing.remove(&entity).unwrap_or_default();
            values.retain(|name, _| quotas.is_empty() || quotas.contains(name));
            ensure!(
                !values.is_empty(),
                "{entity} has no such quota; chronosctl quota list shows all"
            );
            if quotas.is_empty() && confirm::is_possible() {
                let names: Vec<&str> = values.keys().map(String::as_str).collect();
                confirm::or_stop(&format!("Delete {} of {entity}?", names.join(", ")))?;
            }
            alter(controller, &entity, &values, true).await?;
            output::note(format, "deleted:");
            print(format, [(&entity, &values)])?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print<'a>(
    format: Format,
    quotas: impl IntoIterator<Item = (&'a Entity, &'a Values)>,
) -> anyhow::Result<()> {
    let shown = |name: Option<&'a Name>| name.map(|name| name.as_str().unwrap_or("<default>"));
    let mut rows = Vec::new();
    for (entity, values) in quotas {
        rows.extend(values.iter().map(|(quota, value)| Row {
            user: shown(entity.user.as_ref()),
            client_id: shown(entity.client_id.as_ref()),
            ip: shown(entity.ip.as_ref()),
            quota,
            // Shows whole numbers without a fraction.
            value: value.to_string().parse().unwrap_or_default(),
        }));
    }
    output::rows(format, &rows)
}

/// Returns all quotas. `needed` is the operation on the cluster that the whole command needs.
async fn all(
    controller: &mut Connection,
    needed: Operation,
) -> anyhow::Result<BTreeMap<Entity, Values>> {
    let response = controller
        .ask(&DescribeClientQuotasRequest::default())
        .await?;
    Code(response.error_code).check(response.error_message.as_ref(), needed, Resource::CLUSTER)?;
    let mut quotas = BTreeMap::new();
    for entry in response.entries.unwrap_or_default() {
        let mut entity = Entity::default();
        for part in entry.entity {
            let kind = part.entity_type;
            let name = part
                .entity_name
                .map_or(Name::Default, |name| Name::Exact(name.to_string()));
            let unknown =
                || format!("the broker has a quota for the unknown kind of clients '{kind}'");
            *entity.part_mut(&kind).with_context(unknown)? = Some(name);
        }
        let values = entry
            .values
            .iter()
            .map(|quota| (quota.key.to_string(), quota.value));
        quotas.insert(entity, values.collect());
    }
    Ok(quotas)
}

/// Sets or removes quotas.
async fn alter(
    controller: &mut Connection,
    entity: &Entity,
    values: &Values,
    remove: bool,
) -> anyhow::Result<()> {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(wire::text(kind))
            .with_entity_name(name.as_str().map(wire::text))
    });
    let changes = values.iter().map(|(name, value)| {
        OpData::default()
            .with_key(wire::text(name))
            .with_value(*value)
            .with_remove(remove)
    });
    let entry = EntryData::default()
        .with_entity(parts.collect())
        .with_ops(changes.collect());
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let response = controller.ask(&request).await?;
    let result = response
        .entries
        .first()
        .context("the broker returned no result")?;
    Code(result.error_code)
        .check(
            result.error_message.as_ref(),
            Operation::AlterConfigs,
            Resource::CLUSTER,
        )
        .with_context(|| format!("cannot change the quotas of {entity}"))
}
