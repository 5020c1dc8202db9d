//! The log as a replica: [`leadership`] fences appends and limits commits, [`read`] and [`append_copied`] copy units, [`description`] has what
//! the units do not say, and [`truncate`] removes what a new leader lacks. A backup copies from a [`cut`].
mod append_copied;
pub(super) mod cut;
pub(super) mod description;
pub(super) mod epoch_starts;
pub(super) mod leadership;
mod read;
pub(super) mod role;
mod start_anew;
pub(super) mod truncate;
mod truncated;
pub(super) mod uncommitted_units;
pub(super) mod unit_ends;
