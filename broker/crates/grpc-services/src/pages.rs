//! Splits lists into pages. A page token has the start of the next page, and is only valid for the same request.

use common::units::{DueTime, ScheduleId};
use jobs::page_token;
use partition::held::firing_order::Position;
use prost::Message;
use tonic::Status;

use super::errors::invalid;

const SIZE_DEFAULT: usize = 100;
const SIZE_MAX: usize = 1_000;
/// The most bytes that a page's entries take, unless the first one is larger. By default, gRPC clients accept responses of 4 MiB; the page
/// token needs some of them.
pub(super) const PAGE_BYTES_MAX: usize = (4 << 20) - (128 << 10);

/// Returns the number of entries of a page.
pub(super) fn size(asked: i32) -> Result<usize, Status> {
    match usize::try_from(asked) {
        Err(_) => Err(invalid("page_size", "must not be negative")),
        Ok(0) => Ok(SIZE_DEFAULT),
        Ok(size) => Ok(size.min(SIZE_MAX)),
    }
}

/// The position of an entry in a list, with which a page starts.
pub(super) trait Place: Ord + Sized {
    /// Writes the position as text.
    fn write(&self) -> String;
    /// Reads the text; `None` if it is invalid.
    fn read(text: &str) -> Option<Self>;
}

impl Place for String {
    fn write(&self) -> String {
        self.clone()
    }

    fn read(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
}

impl Place for i32 {
    fn write(&self) -> String {
        self.to_string()
    }

    fn read(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

/// Topic and partition are separated by a slash, which a topic name cannot have.
impl Place for (String, i32) {
    fn write(&self) -> String {
        format!("{}/{}", self.0, self.1)
    }

    fn read(text: &str) -> Option<Self> {
        let (topic, partition) = text.rsplit_once('/')?;
        Some((topic.to_owned(), partition.parse().ok()?))
    }
}

impl Place for Position {
    fn write(&self) -> String {
        format!("{:x}.{:x}.{:x}", self.due.0, self.partition, self.id.0)
    }

    fn read(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let due = i64::from_str_radix(parts.next()?, 16).ok()?;
        let partition = i32::from_str_radix(parts.next()?, 16).ok()?;
        let id = i64::from_str_radix(parts.next()?, 16).ok()?;
        parts.next().is_none().then_some(Self {
            due: DueTime(due),
            partition,
            id: ScheduleId(id),
        })
    }
}

/// Returns how many bytes an entry takes in the response that lists it.
pub(super) fn entry_len(message: &impl Message) -> usize {
    let len = message.encoded_len();
    // One byte is the field's tag.
    1 + prost::length_delimiter_len(len) + len
}

/// Returns a page of entries as messages, and the token of the next page. The entries must come in the order of their places. A token is
/// only valid for the same `request`. It holds no state of the node, so it stays valid after a restart.
pub(super) fn page<E, P: Place, M: Message>(
    entries: impl Iterator<Item = E>,
    place_of: impl Fn(&E) -> P,
    to_message: impl Fn(E) -> M,
    (size_asked, token): (i32, &str),
    request: &[u8],
) -> Result<(Vec<M>, String), Status> {
    let size = size(size_asked)?;
    let from = if token.is_empty() {
        None
    } else {
        Some(first::<P>(token, request)?)
    };
    let is_before = |entry: &E| from.as_ref().is_some_and(|from| place_of(entry) < *from);
    let mut page = Vec::new();
    let mut bytes = 0;
    for entry in entries.skip_while(is_before) {
        let place = place_of(&entry);
        let next = || self::token(&place, request);
        if page.len() == size {
            return Ok((page, next()));
        }
        let message = to_message(entry);
        bytes += entry_len(&message);
        if bytes > PAGE_BYTES_MAX && !page.is_empty() {
            return Ok((page, next()));
        }
        page.push(message);
    }
    Ok((page, String::new()))
}

/// Merges sorted pages of several nodes. They start at the same place, and each comes with the place of its next page. Returns a page, and the place of
/// the next one.
pub(super) fn merge<M: Message, P: Place>(
    pages: Vec<(Vec<M>, Option<P>)>,
    size: usize,
    place_of: impl Fn(&M) -> P,
) -> (Vec<M>, Option<P>) {
    let (entries, next): (Vec<_>, Vec<_>) = pages.into_iter().unzip();
    // A node may have more entries from its next page on.
    let mut next = next.into_iter().flatten().min();
    let entries = entries.into_iter().flatten();
    let mut entries: Vec<_> = entries.map(|entry| (place_of(&entry), entry)).collect();
    entries.sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut page = Vec::new();
    let mut bytes = 0;
    for (place, entry) in entries {
        if next.as_ref().is_some_and(|next| place >= *next) {
            break;
        }
        bytes += entry_len(&entry);
        if page.len() == size || (bytes > PAGE_BYTES_MAX && !page.is_empty()) {
            next = Some(place);
            break;
        }
        page.push(entry);
    }
    (page, next)
}

/// Returns the token of the page that starts with `first`.
pub(super) fn token(first: &impl Place, request: &[u8]) -> String {
    page_token::seal(&first.write(), request)
}

/// Returns the start of the page that a token stands for. Fails if the token is damaged or belongs to another request.
pub(super) fn first<P: Place>(token: &str, request: &[u8]) -> Result<P, Status> {
    let place = page_token::open(token, request).and_then(P::read);
    place.ok_or_else(|| {
        invalid(
            "page_token",
            "is damaged or belongs to another request; begin with the first page again",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_is_right_even_if_its_first_entry_was_deleted() {
        let names: Vec<String> = (0..5).map(|i| format!("t{i}")).collect();
        let all = || names.iter().cloned();
        let list = |names: &mut dyn Iterator<Item = String>, token: &str| {
            page(names, String::clone, |name| name, (2, token), b"r").unwrap()
        };
        let (first, token) = list(&mut all(), "");
        assert_eq!(first, ["t0", "t1"]);
        let (second, token) = list(&mut all().filter(|name| name != "t2"), &token);
        assert_eq!(second, ["t3", "t4"]);
        assert_eq!(token, "");
    }

    /// A client that accepts at most 4 MiB can read every list to its end.
    #[test]
    fn a_page_has_less_than_four_mebibytes_unless_one_entry_has_more() {
        let sizes = [3_000_000, 1_000_000, 200_000, 9_000_000, 0];
        let entries = || (0i32..).zip(sizes);
        let text = |(_, size): (i32, usize)| "x".repeat(size);
        let (mut pages, mut token) = (Vec::new(), String::new());
        loop {
            let asked = (0, token.as_str());
            let (page, next) = page(entries(), |(at, _)| *at, text, asked, b"").unwrap();
            pages.push(page.iter().map(String::len).collect::<Vec<_>>());
            token = next;
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(
            pages,
            [
                vec![3_000_000, 1_000_000],
                vec![200_000],
                vec![9_000_000],
                vec![0]
            ]
        );
    }

    #[test]
    fn merged_pages_have_all_entries_once_and_in_order() {
        let nodes = [vec![0, 1, 2, 9], vec![3, 4, 8], vec![], vec![5, 6, 7]];
        for size in 1..12 {
            let (mut all, mut from) = (Vec::new(), Some(0));
            while let Some(first) = from {
                let pages = nodes.iter().map(|entries: &Vec<i32>| {
                    let mut left = entries.iter().copied().filter(|entry| *entry >= first);
                    let page: Vec<_> = left.by_ref().take(size).collect();
                    (page, left.next())
                });
                let (page, next) = merge(pages.collect(), size, |entry| *entry);
                assert!(page.len() <= size && !page.is_empty());
                all.extend(page);
                from = next;
            }
            assert!(all.iter().copied().eq(0..10), "{size}: {all:?}");
        }
    }

    #[test]
    fn a_token_of_another_request_or_a_damaged_one_is_refused() {
        let list = |size: i32, token: &str, request: &[u8]| {
            let numbers = (0..9).map(|i| ("t".to_owned(), i));
            let place = <(String, i32)>::clone;
            page(numbers, place, |(_, i)| i, (size, token), request)
        };
        let (_, token) = list(4, "", b"r").unwrap();
        let (second, _) = list(4, &token, b"r").unwrap();
        assert_eq!(second.first(), Some(&4));
        let damaged = [
            &token[1..],
            &token[..token.len() - 1],
            "x",
            ".",
            "é.0",
            "0.0",
        ];
        for wrong in damaged {
            assert!(list(4, wrong, b"r").is_err(), "{wrong}");
        }
        assert!(list(4, &token, b"s").is_err());
        assert!(list(-1, "", b"r").is_err());
    }

    #[test]
    fn a_token_is_read_back_for_the_same_request_only() {
        let at = Position {
            due: DueTime(1_800_000_000_000),
            partition: 12,
            id: ScheduleId(99),
        };
        let token = token(&at, b"filter");
        assert_eq!(first::<Position>(&token, b"filter").unwrap(), at);
        assert!(first::<Position>(&token, b"another").is_err());
        for wrong in ["", "1.2.3", "x", &token[1..], &format!("{token}.0")] {
            assert!(first::<Position>(wrong, b"filter").is_err(), "{wrong}");
        }
    }
}
