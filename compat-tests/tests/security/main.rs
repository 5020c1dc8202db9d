//! TLS, logins, ACLs and limits.

mod commands;
mod node;
