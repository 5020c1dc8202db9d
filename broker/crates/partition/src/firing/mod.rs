//! Fires held records when they are due.

mod fair_queue;
pub mod fire;
pub mod fire_loop;
pub mod rate_limits;
pub mod wall_timer;

#[cfg(test)]
pub(crate) mod tests;
