//! The limits of a request of `CopyScheduledMessages`.

use bytes::Bytes;
use proto::admin::v1 as pb;

/// The most records of a request, and the most headers of all its records.
const ENTRIES_MAX: usize = 1_000;
/// The most bytes of a key, a value, or the value of a header.
const FIELD_BYTES_MAX: usize = 1 << 20;
/// The most bytes of all records of a request.
const REQUEST_BYTES_MAX: usize = 3 << 20;

/// The size of some records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) bytes: usize,
    headers: usize,
}

impl Size {
    /// Returns the size of a record with so many encoded bytes. Fails if no request can have it.
    pub(super) fn of(
        bytes: usize,
        key_and_value: [&Option<Bytes>; 2],
        headers: &[pb::Header],
    ) -> Result<Self, &'static str> {
        let fields = headers.iter().map(|header| &header.value);
        let mut fields = fields.chain(key_and_value).flatten();
        let size = Self {
            bytes,
            headers: headers.len(),
        };
        if size.fits() && fields.all(|field| field.len() <= FIELD_BYTES_MAX) {
            return Ok(size);
        }
        Err(
            "is too large for the admin API, which takes 1 MiB for a key or a value, 1,000 headers, and 3 MiB in all",
        )
    }

    /// Returns the size with another record; `None` if that needs a second request.
    pub(super) fn with(self, record: Self) -> Option<Self> {
        let sum = Self {
            bytes: self.bytes + record.bytes,
            headers: self.headers + record.headers,
        };
        sum.fits().then_some(sum)
    }

    fn fits(self) -> bool {
        self.bytes <= REQUEST_BYTES_MAX && self.headers <= ENTRIES_MAX
    }
}
