//! `chronosctl`: manages topics, produces, consumes and looks into logs, for people and scripts.

use std::process::ExitCode;

/// mimalloc also serves librdkafka, which allocates each record in one thread and frees it in another. With it, a consumer reads 50% faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    admin::run()
}
