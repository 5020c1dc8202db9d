//! Creates the first users and ACLs of a cluster, and changes them. [`data_plane::auth`] applies them to clients.

mod acl_file;
pub mod bootstrap;
mod change;
pub mod user_file;

pub(crate) use self::change::change_access;
