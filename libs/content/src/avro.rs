//! Decodes Avro. Unions have their plain values, decimals their digits, and times the form of RFC 3339.

use apache_avro::{
    BigDecimal, Schema, reader::datum::GenericDatumReader, schema::ResolvedSchema, types::Value,
};
use jiff::{SignedDuration, Timestamp, civil::date};
use serde_json::Value as Json;

/// The most memory of a decoded value. A few bytes can announce millions of items.
const MEMORY_MAX: usize = 16 << 20;

/// A schema, and those that it refers to.
#[derive(Debug)]
pub(crate) struct Avro {
    root: Schema,
    references: Vec<Schema>,
}

impl Avro {
    /// Parses a schema. Each reference must follow those that it needs.
    pub(crate) fn new(text: &str, references: &[(String, String)]) -> anyhow::Result<Self> {
        apache_avro::util::max_allocation_bytes(MEMORY_MAX);
        let (root, references) =
            Schema::parse_str_with_list(text, references.iter().map(|(_, text)| text))?;
        Ok(Self { root, references })
    }

    fn resolved(&self) -> anyhow::Result<ResolvedSchema<'_>> {
        Ok(ResolvedSchema::new_with_schemata(
            self.references.iter().chain([&self.root]).collect(),
        )?)
    }

    pub(crate) fn decode(&self, mut bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
        // Serializers write such a value without its length.
        if matches!(self.root, Schema::Bytes) {
            return Ok(bytes.to_vec());
        }
        let reader = GenericDatumReader::builder(&self.root)
            .resolved_writer_schemata(self.resolved()?)
            .build()?;
        let value = reader.read_value(&mut bytes)?;
        anyhow::ensure!(bytes.is_empty(), "{} bytes are left over", bytes.len());
        Ok(serde_json::to_vec(&to_json(
            &self.resolved()?,
            value,
            &self.root,
        )?)?)
    }
}

/// Converts a value. Only its schema has the scale of a decimal.
fn to_json(names: &ResolvedSchema<'_>, value: Value, schema: &Schema) -> anyhow::Result<Json> {
    Ok(match (value, schema) {
        (value, Schema::Ref { name }) => to_json(
            names,
            value,
            names
                .get_names()
                .get(name)
                .copied()
                .unwrap_or(&Schema::Null),
        )?,
        (Value::Union(index, value), Schema::Union(union)) => to_json(
            names,
            *value,
            union
                .variants()
                .get(index as usize)
                .unwrap_or(&Schema::Null),
        )?,
        (Value::Record(values), Schema::Record(record)) => {
            let fields = values.into_iter().zip(&record.fields);
            fields
                .map(|((name, value), field)| Ok((name, to_json(names, value, &field.schema)?)))
                .collect::<anyhow::Result<_>>()?
        }
        (Value::Array(items), Schema::Array(array)) => items
            .into_iter()
            .map(|item| to_json(names, item, &array.items))
            .collect::<Result<_, _>>()?,
        (Value::Map(items), Schema::Map(map)) => {
            let sorted: std::collections::BTreeMap<_, _> = items.into_iter().collect();
            sorted
                .into_iter()
                .map(|(key, item)| Ok((key, to_json(names, item, &map.types)?)))
                .collect::<anyhow::Result<_>>()?
        }
        (Value::Decimal(digits), Schema::Decimal(decimal)) => {
            BigDecimal::new(digits.into(), decimal.scale.try_into()?)
                .to_plain_string()
                .into()
        }
        (Value::Date(days), _)
            if let Ok(day) =
                date(1970, 1, 1).checked_add(SignedDuration::from_hours(i64::from(days) * 24)) =>
        {
            day.to_string().into()
        }
        (Value::TimestampMillis(ms), _) if let Ok(time) = Timestamp::from_millisecond(ms) => {
            time.to_string().into()
        }
        (Value::TimestampMicros(us), _) if let Ok(time) = Timestamp::from_microsecond(us) => {
            time.to_string().into()
        }
        (Value::Bytes(bytes), _) => {
            String::from_utf8(bytes).map_or_else(|other| other.into_bytes().into(), Json::String)
        }
        // Unlike the conversion of the library, these keep the digits of a float, and accept NaN.
        (Value::Float(number), _) => number.to_string().parse::<f64>()?.into(),
        (Value::Double(number), _) => number.into(),
        (value, _) => value.try_into()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_unions_and_decimals_are_plain_json() {
        let price = r#"{"type":"record","name":"shop.Price","fields":[{"name":"amount","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#;
        let order = r#"{"type":"record","name":"shop.Order","fields":[{"name":"by","type":["null","string"]},{"name":"price","type":"Price"}]}"#;
        let schema = Avro::new(order, &[("shop.Price".into(), price.into())]).unwrap();
        assert_eq!(
            schema.decode(b"\x02\x04c7\x04\x04\xd2").unwrap(),
            br#"{"by":"c7","price":{"amount":"12.34"}}"#
        );
        assert_eq!(
            Avro::new(r#"{"type":"int","logicalType":"date"}"#, &[])
                .unwrap()
                .decode(&[2])
                .unwrap(),
            br#""1970-01-02""#
        );
        assert!(schema.decode(b"\x00\x02\x01more").is_err());
        assert!(
            Avro::new(r#"{"type":"array","items":"null"}"#, &[])
                .unwrap()
                .decode(b"\xfe\xff\xff\x01\x00")
                .is_err()
        );
    }
}
