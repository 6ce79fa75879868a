//! A connection whose other side says nothing.

use berth_client::http2::Socket;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After how many seconds the other side counts as gone; none = not within a minute.
async fn gone_after(answers: bool) -> Option<u64> {
    let (near, far) = tokio::io::duplex(4096);
    let (socket, heard) = Socket::new(near);
    let (_sender, mut client) = h2::client::handshake(socket).await.expect("HTTP/2");
    let mut server = h2::server::handshake(far).await.expect("HTTP/2");
    let (pings, begun, seconds) = (client.ping_pong(), Instant::now(), Duration::from_secs);
    tokio::spawn(client);
    tokio::select! {
        _ = server.accept(), if answers => panic!("nobody calls"),
        () = heard.wait_until_dead(pings, seconds(5), seconds(3)) => Some(begun.elapsed().as_secs()),
        () = sleep(seconds(60)) => None,
    }
}

/// Promise: a frozen server is given up after interval and patience; one that answers pings is kept.
#[tokio::test(start_paused = true)]
async fn a_frozen_server_is_given_up() {
    assert_eq!(gone_after(false).await, Some(8));
    assert_eq!(gone_after(true).await, None);
}
