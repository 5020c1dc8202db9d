//! One node under kills and failing disks, and the data folders of earlier releases.

mod dedup_crash;
mod disk_full;
mod fixture;
mod group_crash;
mod held_crash;
mod metadata_crash;
mod node_start_and_stop;
mod produce_crash;
mod sync_failure;
