//! One node under kills, failing disks and clock steps, and the data folders of earlier releases.

mod chaos_single;
mod clock_steps;
mod dedup_crash;
mod disk_full;
mod fire_kill;
mod fixture;
mod group_crash;
mod held_crash;
mod metadata_crash;
mod node_start_and_stop;
mod produce_crash;
mod sync_failure;
