//! Generates the client and server of the gRPC service in `src/grpc.rs`, which has one method of
//! each kind. Messages are plain text, so `protoc` is not needed.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

fn main() {
    let method = |name: &str, route: &str| -> MethodBuilder {
        Method::builder()
            .name(name)
            .route_name(route)
            .input_type("String")
            .output_type("String")
            .codec_path("crate::grpc::Text")
    };
    let service = Service::builder()
        .name("Words")
        .package("causeway.test")
        .method(method("say", "Say").build())
        .method(method("count", "Count").server_streaming().build())
        .method(method("join", "Join").client_streaming().build())
        .method(method("echo", "Echo").client_streaming().server_streaming().build())
        .build();
    Builder::new().compile(&[service]);
    println!("cargo:rerun-if-changed=build.rs");
}
