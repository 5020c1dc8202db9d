//! What the node has done with a produced record.
//!
//! An ack of Kafka has only an offset. A client that puts the tagged field [`TAG`] into its Produce request gets the same field in the response of each
//! partition, with one byte for each record. Beside an error, the field says that the records were appended, and may still be committed. Other
//! brokers ignore the field.

/// The number of the tagged field. Kafka's own numbers are far lower.
pub const TAG: i32 = 10_000;

/// The effect of a record. The numbers are a part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Effect {
    /// Consumers can read the record at once.
    Delivered = 0,
    /// The record is held.
    Held = 1,
    /// The record has a known message id, and changes nothing.
    Duplicate = 2,
    /// The record has an invalid header, and waits for an operator.
    SetAside = 3,
    /// The record cannot meet its deadline.
    Dropped = 4,
    /// The record is a schedule that has no further occurrence.
    Ended = 5,
    /// A later record of the same batch has replaced or cancelled the record.
    Replaced = 6,
    /// The record has cancelled a held one.
    Cancelled = 7,
    /// The record is a cancel that has found no held record.
    NotFound = 8,
}

impl Effect {
    const ALL: [Self; 9] = [
        Self::Delivered,
        Self::Held,
        Self::Duplicate,
        Self::SetAside,
        Self::Dropped,
        Self::Ended,
        Self::Replaced,
        Self::Cancelled,
        Self::NotFound,
    ];

    /// Returns the effect with this number; `None` if only a later release knows it.
    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|effect| *effect as u8 == byte)
    }

    /// Returns the name for programs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Held => "held",
            Self::Duplicate => "duplicate",
            Self::SetAside => "set_aside",
            Self::Dropped => "dropped",
            Self::Ended => "ended",
            Self::Replaced => "replaced",
            Self::Cancelled => "cancelled",
            Self::NotFound => "not_found",
        }
    }

    /// Returns the effect with this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|effect| effect.name() == name)
    }
}
