//! Gets schemas from a registry with Confluent's API, and keeps them.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use base64::{Engine, prelude::BASE64_STANDARD};
use parking_lot::{Mutex, RwLock};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use security::secret::{self, Secret};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{avro::Avro, protobuf};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A failure is remembered for this time.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// With so many remembered failures of ordinary bytes, or of keys that may be numbers, no request is made for that kind.
/// Other binary data can look like endless schema ids.
const FAILURES_MAX: usize = 20;
/// The most schemas that are cached.
pub const SCHEMAS_MAX: usize = 1_000;
const REFERENCES_MAX: usize = 50;
const SCHEMA_BYTES_MAX: u64 = 1 << 20;
/// The largest Avro or Protobuf that is decoded.
pub const ENCODED_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
enum Schema {
    Avro(Box<Avro>),
    Protobuf(prost_reflect::FileDescriptor),
    Json,
}

#[derive(Deserialize)]
struct Response {
    schema: String,
    #[serde(rename = "schemaType")]
    kind: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// The part of a record that is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key. A number or a UUID can look as if it had a schema id.
    Key,
    /// The value.
    Value,
}

/// A request that has failed.
#[derive(Debug)]
struct Failure {
    /// The schema id; `None` if the whole registry has failed.
    id: Option<u32>,
    may_be_number: bool,
    at: Instant,
    why: String,
}

/// A key or a value as JSON.
#[derive(Debug)]
pub struct Decoded {
    /// The name of its encoding.
    pub format: &'static str,
    /// The JSON.
    pub json: Vec<u8>,
}

/// The schema registry of the operator. The default stands for none.
#[derive(Debug, Default)]
pub struct Registry {
    url: Option<String>,
    login: Option<Secret>,
    agent: OnceLock<ureq::Agent>,
    schemas: RwLock<HashMap<u32, Arc<Schema>>>,
    /// The recent failures. A request has the lock.
    failures: Mutex<Vec<Failure>>,
}

fn split(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest)).filter(|(id, _)| *id > 0)
}

/// Returns whether a key or a value begins like those of Confluent's serializers.
pub fn has_schema_id(bytes: &[u8]) -> bool {
    split(bytes).is_some()
}

impl Registry {
    /// Makes no request. `login` is `USER:PASSWORD`, `file:PATH` or `env:NAME`.
    pub fn new(url: Option<&str>, login: Option<Secret>) -> Self {
        Self {
            url: url.map(|url| url.trim().trim_end_matches('/').to_owned()),
            login,
            ..Self::default()
        }
    }

    /// Returns a key or a value as JSON; `None` if it has no schema id. Blocks on the network.
    pub fn decode(&self, bytes: &[u8], part: Part) -> Result<Option<Decoded>, String> {
        let may_be_number = part == Part::Key && matches!(bytes.len(), 8 | 16);
        match self.decode_by_id(bytes, may_be_number) {
            // While the registry is away, nothing shows that it is a number.
            Err(_)
                if may_be_number
                    && self.failures.lock().iter().all(|failure| {
                        failure.id.is_some() || failure.at.elapsed() >= RETRY_AFTER
                    }) =>
            {
                Ok(None)
            }
            decoded => decoded,
        }
    }

    fn decode_by_id(&self, bytes: &[u8], may_be_number: bool) -> Result<Option<Decoded>, String> {
        let Some((id, rest)) = split(bytes) else {
            return Ok(None);
        };
        let (format, json) = match &*self.schema(id, may_be_number)? {
            Schema::Json => (
                "JSON Schema",
                serde_json::from_slice::<serde::de::IgnoredAny>(rest)
                    .map(|_| rest.to_vec())
                    .map_err(Into::into),
            ),
            _ if rest.len() > ENCODED_BYTES_MAX => {
                return Err(format!("at most {ENCODED_BYTES_MAX} bytes are decoded"));
            }
            Schema::Avro(schema) => ("Avro", schema.decode(rest)),
            Schema::Protobuf(file) => ("Protobuf", protobuf::decode(file, rest)),
        };
        let json = json.map_err(|why| {
            format!(
                "the bytes do not fit the schema {id}: {:.200}",
                why.to_string()
            )
        })?;
        Ok(Some(Decoded { format, json }))
    }

    fn schema(&self, id: u32, may_be_number: bool) -> Result<Arc<Schema>, String> {
        let url = self
            .url
            .as_ref()
            .ok_or("no schema registry is set (schema.registry.url)")?;
        if let Some(schema) = self.schemas.read().get(&id) {
            return Ok(Arc::clone(schema));
        }
        let mut failures = self.failures.lock();
        failures.retain(|failure| failure.at.elapsed() < RETRY_AFTER);
        if let Some(failure) = failures
            .iter()
            .find(|failure| failure.id.is_none_or(|of| of == id))
        {
            return Err(failure.why.clone());
        }
        if failures
            .iter()
            .filter(|failure| failure.may_be_number == may_be_number)
            .count()
            >= FAILURES_MAX
        {
            return Err(format!(
                "the schema {id} was not requested, because {FAILURES_MAX} others have just failed"
            ));
        }
        let schema = self.load(url, id).map(Arc::new).map_err(|error| {
            let (of, why) = match error.downcast_ref() {
                Some(ureq::Error::StatusCode(404)) => (Some(id), format!("the schema registry lacks the schema {id}")),
                Some(ureq::Error::StatusCode(401 | 403)) => (Some(id), "the schema registry refuses the login; check schema.registry.basic.auth.user.info".into()),
                None | Some(ureq::Error::BodyExceedsLimit(_)) => (Some(id), format!("cannot read the schema {id}: {:.200}", error.to_string())),
                Some(_) => (None, format!("the schema registry is not available: {error}")),
            };
            failures.push(Failure { id: of, may_be_number, at: Instant::now(), why: why.clone() });
            why
        })?;
        let mut schemas = self.schemas.write();
        if schemas.len() >= SCHEMAS_MAX {
            schemas.clear();
        }
        schemas.insert(id, Arc::clone(&schema));
        Ok(schema)
    }

    fn load(&self, url: &str, id: u32) -> anyhow::Result<Schema> {
        let Response {
            schema,
            kind,
            references,
        } = self.get(&format!("{url}/schemas/ids/{id}"))?;
        let files = || {
            let mut files = Vec::new();
            self.add_references(url, references, &mut files, 0)
                .map(|()| files)
        };
        Ok(match kind.as_deref() {
            None | Some("AVRO") => Schema::Avro(Avro::new(&schema, &files()?)?.into()),
            Some("PROTOBUF") => Schema::Protobuf(protobuf::parse(schema, files()?)?),
            Some("JSON") => Schema::Json,
            Some(other) => bail!("its type {other} is not supported"),
        })
    }

    /// Adds the names and the texts of references, each behind those that it needs.
    fn add_references(
        &self,
        url: &str,
        references: Option<Vec<Reference>>,
        files: &mut Vec<(String, String)>,
        depth: usize,
    ) -> anyhow::Result<()> {
        for Reference {
            name,
            subject,
            version,
        } in references.unwrap_or_default()
        {
            if files.iter().all(|(known, _)| *known != name) {
                ensure!(
                    files.len() + depth < REFERENCES_MAX,
                    "it has more than {REFERENCES_MAX} references"
                );
                let found = self.get(&format!(
                    "{url}/subjects/{}/versions/{version}?deleted=true",
                    utf8_percent_encode(&subject, NON_ALPHANUMERIC)
                ))?;
                self.add_references(url, found.references, files, depth + 1)?;
                files.push((name, found.schema));
            }
        }
        Ok(())
    }

    fn get(&self, url: &str) -> anyhow::Result<Response> {
        let agent = self.agent.get_or_init(|| {
            security::http_client::config(url, None, TIMEOUT)
                .max_redirects(0)
                .build()
                .new_agent()
        });
        let mut request = agent.get(url);
        if let Some(login) = &self.login {
            let login = secret::read(login.expose(), |name| std::env::var(name).ok())
                .map_err(anyhow::Error::msg)?;
            request = request.header(
                "authorization",
                format!("Basic {}", BASE64_STANDARD.encode(login.expose())),
            );
        }
        let body = request
            .call()?
            .body_mut()
            .with_config()
            .limit(SCHEMA_BYTES_MAX)
            .read_to_vec()?;
        serde_json::from_slice(&body)
            .context("the response is not that of a schema registry; check schema.registry.url")
    }
}
