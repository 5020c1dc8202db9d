//! Removes what has expired: records ([`retention`]), offsets and [`groups`], and [`unused_memory`]. [`test_clock`] lets the time pass for tests.

pub mod groups;
pub mod retention;
pub mod test_clock;
pub mod unused_memory;
