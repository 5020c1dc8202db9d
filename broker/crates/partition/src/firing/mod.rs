//! Fires held records when they are due.

mod fair_queue;
pub mod fire;
pub mod fire_loop;
mod fired_ahead;
pub mod lead_time;
pub mod rate_limits;
pub mod show_loop;
pub mod wall_timer;

#[cfg(test)]
pub(crate) mod tests;
