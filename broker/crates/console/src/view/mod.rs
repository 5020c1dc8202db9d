//! Turns values into HTML. Nothing here calls the API.

pub(crate) mod choice;
pub(crate) mod comparison;
pub(crate) mod form;
pub(crate) mod layout;
pub(crate) mod numbers;
pub(crate) mod parts;
pub(crate) mod payload;
pub(crate) mod search;
pub(crate) mod sorted;
pub(crate) mod timeline;
