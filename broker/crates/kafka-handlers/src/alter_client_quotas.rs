//! AlterClientQuotas (key 49): versions 0 and 1 (KIP-546). An entity gets all its changes or none. Source: Apache Kafka,
//! `ClientQuotaControlManager`.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use indexmap::IndexMap;
use kafka_compat::protocol::{
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse,
        alter_client_quotas_request::{EntryData, OpData},
        alter_client_quotas_response,
    },
    protocol::StrBytes,
};
use metadata::AccessCommand;
use security::{
    acl::{Operation, Resource},
    quota::{Entity, Kind, Name, Value},
};

use super::{authorized, auto_create::Refused, repeated::repeated};
use crate::change_access::change_access;

/// An entity as a request names it: the name for each type.
type Named = BTreeMap<StrBytes, Option<StrBytes>>;
type Change = (Entity, Kind, Option<Value>);

pub(super) async fn handle(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: &AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let allowed = caller
        .check(Operation::AlterConfigs, Resource::CLUSTER)
        .map_err(authorized::refused);
    let mut each: IndexMap<Named, Result<Vec<Change>, Refused>> = IndexMap::new();
    for entry in &request.entries {
        let named: Named = entry
            .entity
            .iter()
            .map(|part| (part.entity_type.clone(), part.entity_name.clone()))
            .collect();
        let changes = allowed.clone().and_then(|()| {
            let changes = if each.contains_key(&named) {
                Err("Ignoring duplicate entity".into())
            } else {
                changes(&named, entry)
            };
            changes.map_err(|why| (Kafka::InvalidRequest, why))
        });
        each.insert(named, changes);
    }
    let all: Vec<Change> = each.values().flatten().flatten().cloned().collect();
    let changed = if all.is_empty() || request.validate_only {
        Ok(())
    } else {
        change_access(broker, caller, AccessCommand::AlterQuotas(all)).await
    };
    let entries = each.into_iter().map(|(named, changes)| {
        let parts = named.into_iter().map(|(kind, name)| {
            alter_client_quotas_response::EntityData::default()
                .with_entity_type(kind)
                .with_entity_name(name)
        });
        let (code, why) = changes
            .and(changed.clone())
            .err()
            .map(|(code, why)| (code.code(), StrBytes::from_string(why)))
            .unzip();
        alter_client_quotas_response::EntryData::default()
            .with_entity(parts.collect())
            .with_error_code(code.unwrap_or(0))
            .with_error_message(why)
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn changes(named: &Named, entry: &EntryData) -> Result<Vec<Change>, String> {
    let entity = entity_of(named)?;
    if let Some(key) = repeated(entry.ops.iter().map(|op| &op.key))
        .into_iter()
        .min()
    {
        return Err(format!("Duplicate quota key {key}"));
    }
    let changes = entry.ops.iter().filter_map(|op| {
        let kind = Kind::of(&op.key)
            .filter(|kind| entity.ip.is_some() == (*kind == Kind::ConnectionCreationRate));
        match kind {
            None if op.remove => None,
            None => Some(Err(format!("Invalid configuration key {}", op.key))),
            Some(kind) => Some(value_of(kind, op).map(|value| (entity.clone(), kind, value))),
        }
    });
    changes.collect()
}

fn entity_of(named: &Named) -> Result<Entity, String> {
    let mut entity = Entity::default();
    for (kind, name) in named {
        let part = entity
            .part_mut(kind)
            .ok_or_else(|| format!("Unhandled client quota entity type: {kind}"))?;
        *part = Some(match name.as_deref() {
            None => Name::Default,
            Some("") => return Err(format!("Empty {kind} not supported")),
            Some(name) if kind.as_str() == "ip" => {
                let address: IpAddr = name
                    .parse()
                    .map_err(|_| format!("{name} is not a valid IP address."))?;
                Name::Exact(address.to_canonical().to_string())
            }
            Some(name) => Name::Exact(name.into()),
        });
    }
    match named.len() {
        0 => Err("Invalid empty client quota entity".into()),
        2.. if entity.ip.is_some() => Err("Invalid quota entity combination, IP entity should not be combined with User or ClientId".into()),
        _ => Ok(entity),
    }
}

fn value_of(kind: Kind, op: &OpData) -> Result<Option<Value>, String> {
    /// The largest value of Java's `long`.
    const LONG_MAX: f64 = 9.223_372_036_854_776e18;
    if op.remove {
        return Ok(None);
    }
    let name = kind.name();
    let value = Value::new(op.value)
        .ok_or_else(|| format!("Quota {name} must be a finite number greater than 0"))?;
    let max = match kind {
        Kind::RequestPercentage | Kind::ControllerMutationRate => return Ok(Some(value)),
        Kind::ProducerByteRate | Kind::ConsumerByteRate => LONG_MAX,
        Kind::ConnectionCreationRate => i32::MAX.into(),
    };
    if op.value > max {
        Err(format!("Proposed value for {name} is too large."))
    } else if op.value.fract() > 1e-6 {
        Err(format!("{name} cannot be a fractional value."))
    } else {
        Ok(Some(value))
    }
}

impl super::ErrorCodes for AlterClientQuotasResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.entries.iter().map(|entry| entry.error_code)
    }
}
