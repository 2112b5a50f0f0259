//! Compiles the `.proto` files of brama-proto with `protox`, which needs no `protoc`.

use std::path::{Path, PathBuf};

use prost::Message;
use tonic_prost_build::manual;

const PUBLIC: [&str; 13] = [
    "brama/v1/types.proto",
    "brama/v1/circuits.proto",
    "brama/v1/events.proto",
    "brama/v1/cluster.proto",
    "brama/v1/control.proto",
    "brama/v1/policies.proto",
    "brama/v1/access.proto",
    "brama/v1/backup.proto",
    "brama/v1/history.proto",
    "brama/v1/monitor.proto",
    "brama/v1/webhooks.proto",
    "brama/v1/fleet.proto",
    "brama/v1/errors.proto",
];
const INTERNAL: [&str; 2] = ["brama/internal/v1/peer.proto", "brama/internal/v1/history.proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = Path::new("../../../crates/proto/proto");
    println!("cargo:rerun-if-changed={}", folder.display());
    let out = PathBuf::from(std::env::var("OUT_DIR")?).join("generated");
    std::fs::create_dir_all(&out)?;
    // Reflection shows what clients may speak, and nothing else.
    let public = protox::compile(PUBLIC, [folder])?;
    std::fs::write(out.join("brama.v1.binpb"), public.encode_to_vec())?;
    let all = protox::compile(PUBLIC.iter().chain(&INTERNAL), [folder])?;
    tonic_prost_build::configure()
        .bytes(".brama.internal.v1")
        .btree_map(".")
        // Few of these messages have the fields, and they are large.
        .boxed(".brama.v1.ReportItem.results")
        .boxed(".brama.v1.Event.results")
        .boxed(".brama.v1.SyncResponse.defaults")
        .boxed(".brama.v1.Event.policy_change")
        .boxed(".brama.v1.Event.layer_change")
        .boxed(".brama.v1.Event.incident")
        .boxed(".brama.v1.Circuit.incident")
        .boxed(".brama.v1.Event.shedding")
        .boxed(".brama.v1.Circuit.shedding")
        .boxed(".brama.v1.CircuitView.rejection")
        .server_mod_attribute("brama.v1", "#[cfg(feature = \"server\")]")
        .type_attribute("brama.v1.AccessRole", "#[non_exhaustive]")
        .type_attribute("brama.v1.Admit", "#[non_exhaustive]")
        .type_attribute("brama.v1.Condition", "#[non_exhaustive]")
        .type_attribute("brama.v1.Disk", "#[non_exhaustive]")
        .type_attribute("brama.v1.ErrorReason", "#[non_exhaustive]")
        .type_attribute("brama.v1.Mode", "#[non_exhaustive]")
        .type_attribute("brama.v1.PolicySource", "#[non_exhaustive]")
        .type_attribute("brama.v1.RuleKind", "#[non_exhaustive]")
        .type_attribute("brama.v1.Verdict", "#[non_exhaustive]")
        .type_attribute("brama.v1.WebhookFormat", "#[non_exhaustive]")
        .out_dir(&out)
        .compile_fds(all)?;
    generate_encoded_events(&out);
    Ok(())
}

/// The server of `brama.v1.Events` again, for responses that are already encoded. See
/// `brama_proto::encoded`.
fn generate_encoded_events(out: &Path) {
    let stream = |name: &str, route: &str, request: &str| {
        manual::Method::builder()
            .name(name)
            .route_name(route)
            .input_type(request)
            .output_type("crate::encoded::Encoded")
            .codec_path("crate::encoded::EncodedCodec")
            .server_streaming()
            .build()
    };
    let service = manual::Service::builder()
        .name("Events")
        .package("brama.v1")
        .method(stream("subscribe", "Subscribe", "crate::v1::SubscribeRequest"))
        .method(stream("watch", "Watch", "crate::v1::WatchRequest"))
        .build();
    manual::Builder::new()
        .build_client(false)
        .out_dir(out)
        .compile(&[service]);
}
