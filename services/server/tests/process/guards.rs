//! The server's own guards: who may change it without a certificate, and when it is ready.

use crate::harness::*;
use berth_proto::v1;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};

/// The user `nobody`, whose primary group has the same number.
const NOBODY: u32 = 65_534;

/// Connects through a socket that belongs to this user.
async fn connect_as(uid: u32, address: &str) -> Channel {
    let address = address.trim_start_matches("http://").to_owned();
    let connector = tower::service_fn(move |_| {
        let address = address.clone();
        // A socket belongs to the user of the thread that creates it.
        let connect = std::thread::spawn(move || {
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(uid))?;
            std::net::TcpStream::connect(address)
        });
        let socket = connect.join().expect("the thread ends");
        async move {
            let socket = socket?;
            socket.set_nonblocking(true)?;
            tokio::net::TcpStream::from_std(socket).map(hyper_util::rt::TokioIo::new)
        }
    });
    let endpoint = Endpoint::from_static("http://localhost");
    let channel = endpoint.connect_with_connector(connector).await;
    channel.expect("it accepts connections")
}

/// Promise: without certificates, another user of the machine can read, but can neither make a
/// change nor join as a server. A member of the server's group can make the change (control).
#[tokio::test]
#[ignore = "needs root"]
async fn only_the_servers_group_makes_changes() {
    use berth_proto::peer::v1::{JoinRequest, peer_client::PeerClient};
    use std::os::unix::process::CommandExt;
    use v1::admin_client::AdminClient;

    for (server_gid, is_member) in [(0, false), (NOBODY, true)] {
        let data = directory();
        let listeners = berth_testkit::berthd::Listeners::at([127, 0, 0, 1], [0; 3]);
        let mut command = command(1);
        command.args(["--dev", "--data-dir"]).arg(data.path());
        let mut berthd = Berthd::start(command.args(listeners.flags()).gid(server_gid));
        berthd.until_ready();

        let mut admin = AdminClient::new(connect_as(NOBODY, &berthd.client).await);
        let listed = admin.list_nodes(v1::ListNodesRequest::default()).await;
        listed.expect("everybody may read");
        let changed = admin.register_node(node("worker-1")).await;
        let refusal = changed.err().map(|status| status.message().to_owned());
        assert_eq!(refusal.is_none(), is_member, "{refusal:?}");
        assert!(refusal.is_none_or(|message| message.contains("use sudo")));

        let mut peer = PeerClient::new(connect_as(NOBODY, &berthd.peer).await);
        let joined = peer.join(JoinRequest::default()).await;
        let is_denied = joined.is_err_and(|status| status.message().contains("use sudo"));
        assert_eq!(is_denied, !is_member);
    }
}

/// Promise: a server that cannot write is not ready, even while no pod starts, and a finding names
/// it. It is ready before the fault and after the repair (control).
#[tokio::test]
async fn a_server_that_cannot_write_is_not_ready() {
    let data = directory();
    let berthd = Berthd::dev(data.path(), &[]);
    let is_ready = || berthd.get("/readyz?settled").contains("200 OK");
    wait_for("readiness", is_ready);

    // The probe cannot create its temporary file while a folder has that name.
    let obstacle = data.path().join("write-probe.new");
    wait_for("the obstacle", || fs::create_dir(&obstacle));
    wait_for("the failed probe", || {
        berthd.get("/readyz").contains("cannot write")
    });
    assert!(!is_ready());
    let request = v1::ListWarningsRequest::default();
    let mut usage = v1::usage_client::UsageClient::new(berthd.channel().await);
    let warnings = usage.list_warnings(request).await.expect("warnings");
    let warnings = warnings.into_inner().warnings;
    assert!(warnings.iter().any(|warning| warning.reason == "DiskStuck"));

    fs::remove_dir(&obstacle).expect("removed");
    wait_for("readiness", is_ready);
}

/// Promise: SIGTERM ends a server whose disk never completes a write, and the log says why. Every
/// other test that stops a server is the control.
#[tokio::test]
async fn a_stuck_write_does_not_prevent_the_exit() {
    let data = directory();
    let tools = directory();
    let library = preloaded_library("stuck_disk.c", tools.path());
    let switch = tools.path().join("stuck");
    let variables = [("LD_PRELOAD", &library), ("STUCK_DISK_FILE", &switch)];
    let variables = variables.map(|(name, path)| (name, path.to_str().expect("UTF-8")));
    let berthd = Berthd::dev_with(data.path(), &[], &variables);
    fs::write(switch, "").expect("written");
    // The server saves its refusals, at the latest when it shuts down.
    let refused = berthd.allocator().await.allocate(add("web")).await;
    refused.expect_err("there is no vSwitch");
    let (is_success, log) = berthd.stop();
    assert!(!is_success && log.contains("check its data disk"), "{log}");
}

/// Promise: the server creates no file that another user could read, whatever its umask was.
#[tokio::test]
async fn the_servers_files_are_private() {
    let data = directory();
    let berthd = Berthd::dev(data.path(), &[]);
    assert!(berthd.stop().0);
    for name in ["identity", "log", "log/db", "events"] {
        let metadata = fs::metadata(data.path().join(name)).expect("it exists");
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{name}");
    }
}

/// Promise: a caller that sets only a gRPC deadline learns in time why its pod gets no address.
#[tokio::test]
async fn a_grpc_deadline_leaves_time_for_the_reason() {
    let data = directory();
    let berthd = Berthd::dev(data.path(), &[]);
    let mut admin = berthd.admin().await;
    let cools_for_long = v1::CreateVSwitchRequest {
        cooling_ms: 20_000,
        ..vswitch("pods", "10.0.0.0/30")
    };
    admin
        .create_v_switch(cools_for_long)
        .await
        .expect("a vSwitch");
    admin.register_node(node("worker-1")).await.expect("a node");
    let mut allocator = berthd.allocator().await;
    for pod in ["first", "second"] {
        allocator.allocate(add(pod)).await.expect("an address");
    }
    allocator.release(del("first")).await.expect("released");

    // The address cools for less than the default of `deadline_ms`, but for longer than the caller
    // waits. A server that ignored the gRPC deadline would therefore never send a refusal.
    let status = eventually("a refusal", async || {
        let mut request = Request::new(v1::AllocateRequest {
            deadline_ms: 0,
            ..add("late")
        });
        request.set_timeout(Duration::from_secs(2));
        let status = allocator.allocate(request).await.expect_err("refused");
        let is_late = [Code::Cancelled, Code::DeadlineExceeded].contains(&status.code());
        if is_late { Err(status) } else { Ok(status) }
    });
    assert_eq!(refusal(&status.await).code(), v1::RefusalCode::Cooling);
}
