//! Compiles the .proto files without protoc.

use std::path::PathBuf;

use prost::Message;
use syn::{Item, ItemTrait, ReturnType, TraitItem, parse_quote};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "chronos/admin/v1/cluster.proto",
        "chronos/admin/v1/dedup.proto",
        "chronos/admin/v1/delivery.proto",
        "chronos/admin/v1/forward.proto",
        "chronos/admin/v1/group.proto",
        "chronos/admin/v1/maintenance.proto",
        "chronos/admin/v1/pull.proto",
        "chronos/admin/v1/replay.proto",
        "chronos/admin/v1/schedule.proto",
        "chronos/admin/v1/setting.proto",
        "chronos/admin/v1/topic.proto",
    ];
    let set = protox::compile(files, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), set.encode_to_vec())?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Codec")
        // In one order, so that equal messages have equal bytes.
        .btree_map(".")
        .compile_fds(set)?;
    let generated = out.join("chronos.admin.v1.rs");
    let code = share_unary_code(std::fs::read_to_string(&generated)?)?;
    let mut code = syn::parse_file(&code)?;
    replace_async_trait(&mut code.items);
    std::fs::write(generated, prettyplease::unparse(&code))?;
    println!("cargo:rerun-if-changed=chronos");
    Ok(())
}

/// Passes the unary calls of servers and clients through `src/unary.rs`.
fn share_unary_code(mut code: String) -> Result<String, String> {
    for (call, shared) in [
        (
            "grpc.unary(method, req)",
            "grpc.unary(crate::unary::Method::new(method), req)",
        ),
        (
            "self.inner.unary(req, path, codec).await",
            "crate::unary::response(self.inner.unary(crate::unary::request(req), path, codec).await)",
        ),
    ] {
        if !code.contains(call) {
            return Err(format!("tonic does not generate `{call}` any more"));
        }
        code = code.replace(call, shared);
    }
    Ok(code)
}

/// Lets the services be implemented with a plain `async fn`.
///
/// tonic declares them with `#[async_trait]`. The lifetime bounds of that macro turn off rustc's cache, so that each method of each implementation
/// proves again that the whole state of the node is `Send` (rust-lang/rust#157595).
fn replace_async_trait(items: &mut [Item]) {
    for item in items {
        match item {
            Item::Mod(module) => {
                if let Some((_, items)) = &mut module.content {
                    replace_async_trait(items);
                }
            }
            Item::Trait(service) => return_futures(service),
            _ => {}
        }
    }
}

/// Turns each `async fn` of a trait into a function that returns `impl Future + Send`.
fn return_futures(service: &mut ItemTrait) {
    let attributes = &mut service.attrs;
    attributes.retain(|attribute| !attribute.path().is_ident("async_trait"));
    for item in &mut service.items {
        if let TraitItem::Fn(method) = item
            && method.sig.asyncness.take().is_some()
            && let ReturnType::Type(_, output) = &mut method.sig.output
        {
            **output = parse_quote!(impl Future<Output = #output> + Send);
        }
    }
}
