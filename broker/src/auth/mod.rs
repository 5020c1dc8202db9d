//! Creates the first users and ACLs of a cluster. [`data_plane::auth`] applies them to clients.

mod acl_file;
pub mod bootstrap;
pub mod user_file;
