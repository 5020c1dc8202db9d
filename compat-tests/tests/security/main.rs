//! TLS, logins, ACLs and limits.

mod clients;
mod commands;
mod node;
