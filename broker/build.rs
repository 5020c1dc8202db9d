//! Tells the linker which function to wrap.

fn main() {
    // The module `src/preloaded_clock.rs` explains this.
    println!("cargo:rustc-link-arg-bins=-Wl,--wrap=clock_gettime");
    println!("cargo:rerun-if-changed=build.rs");
}
