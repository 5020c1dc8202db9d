//! The style, the script and the icon. Their addresses change with their content, so browsers keep them.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

use axum::{
    http::header::{CACHE_CONTROL, CONTENT_TYPE},
    response::{IntoResponse, Response},
};

/// The name, the type and the content of each file.
const FILES: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("../assets/console.css"),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        include_str!("../assets/console.js"),
    ),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
];

/// Returns the address of a file.
pub(crate) fn address(name: &str) -> String {
    static VERSION: LazyLock<u64> = LazyLock::new(|| {
        let mut hasher = DefaultHasher::new();
        FILES.hash(&mut hasher);
        hasher.finish()
    });
    format!("./assets/{name}?{:x}", *VERSION)
}

/// Returns the file at a path.
pub(crate) fn get(path: &str) -> Option<Response> {
    let wanted = path.strip_prefix("/ui/assets/")?;
    let (_, kind, content) = FILES.into_iter().find(|(name, ..)| *name == wanted)?;
    let headers = [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "max-age=31536000, immutable"),
    ];
    Some((headers, content).into_response())
}
