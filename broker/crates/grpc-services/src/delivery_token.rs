//! The token of a delivery. Its holder is random, so no other try, leader or topic of that name accepts it.

use std::fmt;

use delivery::Holder;
use tonic::Status;

use crate::errors::invalid;

/// Identifies one try of a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) holder: Holder,
    pub(super) group: &'a str,
}

impl<'a> Token<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self, Status> {
        let mut parts = text.splitn(6, '/');
        let mut parse = || {
            let (topic, partition) = (parts.next()?, parts.next()?.parse().ok()?);
            let offset = parts
                .next()?
                .parse()
                .ok()
                .filter(|offset| (0..i64::MAX).contains(offset))?;
            let mut number = || {
                u64::from_str_radix(parts.next()?, 16)
                    .ok()
                    .filter(|number| *number != 0)
            };
            let holder = Holder {
                member: number()?,
                attempt: number()?,
            };
            Some(Self {
                topic,
                partition,
                offset,
                holder,
                group: parts.next()?,
            })
        };
        parse().ok_or_else(|| invalid("token", "must be the token of a delivery, unchanged"))
    }
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            topic,
            partition,
            offset,
            holder,
            group,
        } = self;
        write!(
            f,
            "{topic}/{partition}/{offset}/{:x}/{:x}/{group}",
            holder.member, holder.attempt
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_any_group_and_never_the_lock_of_a_kafka_client() {
        assert_eq!(
            Token::parse("t/1/2/a/b/g/h").unwrap().to_string(),
            "t/1/2/a/b/g/h"
        );
        for wrong in [
            "",
            "t/1/2/a/b",
            "t/1/2/a/0/g",
            "t/1/9223372036854775807/a/b/g",
        ] {
            assert!(Token::parse(wrong).is_err(), "{wrong}");
        }
    }
}
