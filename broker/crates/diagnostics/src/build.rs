//! Describes this build: its release, commit and compiler.

/// The version of the release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The commit of a release build; "unknown" in a debug build and outside of a repository.
pub const COMMIT: &str = env!("CHRONOS_COMMIT");
/// The version of the compiler.
pub const RUSTC: &str = env!("CHRONOS_RUSTC");
/// The build profile: debug or release.
pub const PROFILE: &str = if cfg!(debug_assertions) {
    "debug"
} else {
    "release"
};
/// The release of Kafka whose behavior this broker has.
pub const KAFKA: &str = "4.3";
