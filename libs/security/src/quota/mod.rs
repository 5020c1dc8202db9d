//! Quotas of users, client ids and addresses, and which of them applies to a client. Source: Apache Kafka, `ClientQuotaManager`.

mod meter;

use std::{collections::BTreeMap, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

pub use self::meter::{Rate, TokenBucket, Windows};

/// The kind of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Bytes of produce requests per second.
    ProducerByteRate,
    /// Bytes of fetch responses per second.
    ConsumerByteRate,
    /// Percent of the time of one thread.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
    /// New connections per second.
    ConnectionCreationRate,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// Returns the kind with one of Kafka's names.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Returns Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }
}

/// A part of an [`Entity`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Name {
    /// Each one that has no quota of its own.
    Default,
    /// The one with this name.
    Exact(String),
}

impl Name {
    /// Returns the name, or `None` for the default, as Kafka's protocol has it.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Exact(name) => Some(name),
        }
    }
}

/// The clients that a quota is for: a user, a client id, both, or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entity {
    /// The user.
    pub user: Option<Name>,
    /// The client id.
    pub client_id: Option<Name>,
    /// The address.
    pub ip: Option<Name>,
}

impl Entity {
    /// Returns the parts that the entity has, with Kafka's names of their types.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, &Name)> {
        let parts = [
            ("user", &self.user),
            ("client-id", &self.client_id),
            ("ip", &self.ip),
        ];
        parts
            .into_iter()
            .filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
    }

    /// Returns the part with one of Kafka's names of types; `None` if there is no such type.
    pub fn part_mut(&mut self, kind: &str) -> Option<&mut Option<Name>> {
        match kind {
            "user" => Some(&mut self.user),
            "client-id" => Some(&mut self.client_id),
            "ip" => Some(&mut self.ip),
            _ => None,
        }
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self
            .parts()
            .map(|(kind, name)| format!("{kind}={}", name.as_str().unwrap_or("<default>")));
        f.write_str(&parts.collect::<Vec<_>>().join(","))
    }
}

/// The value of a quota: a finite number above 0.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Value(f64);

/// A value is never NaN.
impl Eq for Value {}

impl Value {
    /// Returns `None` unless the number is finite and above 0.
    pub fn new(number: f64) -> Option<Self> {
        (number.is_finite() && number > 0.0).then_some(Self(number))
    }

    /// Returns the number.
    pub const fn get(self) -> f64 {
        self.0
    }
}

/// The quotas of an entity.
pub type Values = BTreeMap<Kind, Value>;

/// The quota of a client. All clients with the same `shared_by` share it.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    /// The value of the quota.
    pub value: f64,
    /// The user and the client id that are measured together. With a default quota, each has its own measurement.
    pub shared_by: (Option<String>, Option<String>),
}

/// All quotas. They are stored as a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Entity, Values)>", into = "Vec<(Entity, Values)>")]
pub struct Quotas(BTreeMap<Entity, Values>);

impl Quotas {
    /// Returns the quotas by entity. Each entity has at least one.
    pub fn by_entity(&self) -> &BTreeMap<Entity, Values> {
        &self.0
    }

    /// Sets or removes a quota.
    pub fn set(&mut self, entity: &Entity, kind: Kind, value: Option<Value>) {
        let values = self.0.entry(entity.clone()).or_default();
        match value {
            Some(value) => values.insert(kind, value),
            None => values.remove(&kind),
        };
        if values.is_empty() {
            self.0.remove(entity);
        }
    }

    /// Returns the quotas of a client. For each kind, the most specific entity that has it applies.
    pub fn of_client(&self, user: &str, client_id: &str) -> BTreeMap<Kind, Limit> {
        let names = |name: &str| [Some(Name::Exact(name.into())), Some(Name::Default), None];
        let mut limits = BTreeMap::new();
        let mut entity = Entity::default();
        let mut client_ids = names(client_id);
        for of_user in names(user) {
            entity.user = of_user;
            for of_client in &mut client_ids {
                std::mem::swap(&mut entity.client_id, of_client);
                for (kind, value) in self.0.get(&entity).into_iter().flatten() {
                    limits.entry(*kind).or_insert_with(|| Limit {
                        value: value.0,
                        shared_by: (
                            entity.user.as_ref().map(|_| user.into()),
                            entity.client_id.as_ref().map(|_| client_id.into()),
                        ),
                    });
                }
                std::mem::swap(&mut entity.client_id, of_client);
            }
        }
        limits
    }

    /// Returns how many connections per second an address may open.
    pub fn of_address(&self, address: IpAddr) -> Option<f64> {
        [Name::Exact(address.to_string()), Name::Default]
            .into_iter()
            .find_map(|name| {
                let entity = Entity {
                    ip: Some(name),
                    ..Entity::default()
                };
                Some(self.0.get(&entity)?.get(&Kind::ConnectionCreationRate)?.0)
            })
    }
}

impl From<Vec<(Entity, Values)>> for Quotas {
    fn from(list: Vec<(Entity, Values)>) -> Self {
        Self(list.into_iter().collect())
    }
}

impl From<Quotas> for Vec<(Entity, Values)> {
    fn from(quotas: Quotas) -> Self {
        quotas.0.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_quota_applies() {
        let (user, client) = (Some(Name::Exact("u".into())), Some(Name::Exact("c".into())));
        let default = Some(Name::Default);
        let order = [
            (&user, &client),
            (&user, &default),
            (&user, &None),
            (&default, &client),
            (&default, &default),
            (&default, &None),
            (&None, &client),
            (&None, &default),
        ];
        let mut quotas = Quotas::default();
        for (value, (user, client_id)) in (1..).zip(order.into_iter().rev()) {
            let entity = Entity {
                user: user.clone(),
                client_id: client_id.clone(),
                ip: None,
            };
            quotas.set(
                &entity,
                Kind::ProducerByteRate,
                Value::new(f64::from(value)),
            );
            let expected = Limit {
                value: f64::from(value),
                shared_by: (
                    user.as_ref().map(|_| "u".into()),
                    client_id.as_ref().map(|_| "c".into()),
                ),
            };
            assert_eq!(
                quotas.of_client("u", "c"),
                [(Kind::ProducerByteRate, expected)].into()
            );
        }
        let stored = serde_json::to_string(&quotas).unwrap();
        assert_eq!(serde_json::from_str::<Quotas>(&stored).unwrap(), quotas);
    }
}
