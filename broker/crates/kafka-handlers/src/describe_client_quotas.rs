//! DescribeClientQuotas (key 48): versions 0 and 1 (KIP-546). Source:
//! Apache Kafka, `ClientQuotasImage.describe`.

use std::collections::HashSet;

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeClientQuotasRequest, DescribeClientQuotasResponse,
        describe_client_quotas_request::ComponentData,
        describe_client_quotas_response::{EntityData, EntryData, ValueData},
    },
    protocol::StrBytes,
};
use security::{
    acl::{Operation, Resource},
    quota::{Entity, Values},
};

use super::auto_create::Refused;

const IP: &str = "ip";
const ENTITIES: [&str; 3] = [IP, "user", "client-id"];
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(code) = caller.check(Operation::DescribeConfigs, Resource::CLUSTER) {
        return DescribeClientQuotasResponse::default()
            .with_error_code(code.code())
            .with_error_message(None)
            .with_entries(None);
    }
    let answer = DescribeClientQuotasResponse::default();
    let image = broker.metadata.image();
    let quotas = image.access.quotas.by_entity().iter();
    let entries = quotas
        .filter(|(entity, _)| matches(request, entity))
        .map(entry);
    match check(&request.components) {
        Ok(()) => answer
            .with_error_message(Some(StrBytes::default()))
            .with_entries(Some(entries.collect())),
        Err((code, why)) => answer
            .with_error_code(code.code())
            .with_error_message(Some(StrBytes::from_string(why)))
            .with_entries(None),
    }
}

/// Returns whether an entity has the parts of a filter. With `strict`, it must have no others.
fn matches(filter: &DescribeClientQuotasRequest, entity: &Entity) -> bool {
    let has = |component: &ComponentData| {
        let mut parts = entity.parts();
        parts.any(|(kind, name)| {
            kind == component.entity_type.as_str()
                && (component.match_type == SPECIFIED
                    || name.as_str() == component._match.as_deref())
        })
    };
    filter.components.iter().all(has)
        && (!filter.strict || entity.parts().count() == filter.components.len())
}

fn entry((entity, values): (&Entity, &Values)) -> EntryData {
    let parts = entity.parts().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(StrBytes::from_static_str(kind))
            .with_entity_name(name.as_str().map(|name| StrBytes::from_string(name.into())))
    });
    let values = values.iter().map(|(kind, value)| {
        ValueData::default()
            .with_key(StrBytes::from_static_str(kind.name()))
            .with_value(value.get())
    });
    EntryData::default()
        .with_entity(parts.collect())
        .with_values(values.collect())
}

fn check(filter: &[ComponentData]) -> Result<(), Refused> {
    let invalid = |why: String| Err((Kafka::InvalidRequest, why));
    let mut seen = HashSet::new();
    for component in filter {
        let entity = component.entity_type.as_str();
        if entity.is_empty() {
            return invalid("Invalid empty entity type.".into());
        }
        if seen.contains(entity) {
            return invalid(format!(
                "Entity type {entity} cannot appear more than once in the filter."
            ));
        }
        if !ENTITIES.contains(&entity) {
            let why = format!("Unsupported entity type {entity}");
            return Err((Kafka::UnsupportedVersion, why));
        }
        seen.insert(entity);
        let name = match component.match_type {
            EXACT if component._match.is_none() => {
                let why = "Request specified MATCH_TYPE_EXACT, but set match string to null.";
                return invalid(why.into());
            }
            EXACT => continue,
            DEFAULT => "MATCH_TYPE_DEFAULT",
            SPECIFIED => "MATCH_TYPE_SPECIFIED",
            other => return invalid(format!("Unknown match type {other}")),
        };
        if component._match.is_some() {
            return invalid(format!(
                "Request specified {name}, but also specified a match string."
            ));
        }
    }
    if seen.contains(IP) && seen.len() > 1 {
        let why = "Invalid entity filter component combination. IP filter component should not be used with user or clientId filter component.";
        return invalid(why.into());
    }
    Ok(())
}

impl super::ErrorCodes for DescribeClientQuotasResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
