//! The command line, metrics, packages and the manual.

mod alerts;
mod command_line;
mod command_mistakes;
mod documented_commands;
mod group_commands;
mod metrics;
mod packages;
mod reference;
