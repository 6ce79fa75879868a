//! A simulated cloud, and the credentials that it takes.

use std::process::Command;

use berth_cloud_sim::http::Server;
use berth_cloud_sim::{Setup, Simulator};
use tokio::net::TcpListener;

/// Serves until the process ends; its address.
pub fn cloud() -> String {
    serve(Server::new(Simulator::new(Setup::built_in(), 1)))
}

/// The same for a cloud that the test looks into.
pub fn serve(server: Server) -> String {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("a free port");
    let endpoint = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || runtime.block_on(server.serve(listener)));
    endpoint
}

/// The command asks this cloud, as somebody whom it knows.
pub fn account(command: &mut Command, endpoint: &str) {
    command
        .env("ECS_ENDPOINT", endpoint)
        .env("VPC_ENDPOINT", endpoint)
        .env("STS_ENDPOINT", endpoint)
        .env("ECS_METADATA_ENDPOINT", endpoint)
        .env("ALIBABA_CLOUD_ACCESS_KEY_ID", "sim-key")
        .env("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "sim-secret");
}
