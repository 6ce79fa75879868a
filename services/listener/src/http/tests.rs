use super::*;
use crate::slots::Slots;
use axum::routing::get;
use futures::stream;
use std::convert::Infallible;
use tokio::io::{AsyncWriteExt, duplex};
use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(3_600);

/// After how many simulated seconds the server closes a connection that sends this and reads nothing; none = not in an hour.
async fn closed_after_s(sent: &str) -> Option<u64> {
    let endless = || stream::repeat(Ok::<_, Infallible>("more"));
    let quiet = stream::pending::<Result<Bytes, Infallible>>;
    let router = Router::new()
        .route("/", get(async || "ok"))
        .route("/endless", get(async move || Body::from_stream(endless())))
        .route("/quiet", get(async move || Body::from_stream(quiet())));
    let ((mut near, far), (_close, closing)) = (duplex(4096), watch::channel(()));
    let connection = Connection {
        socket: Box::new(far),
        slot: Slots::new(1).take().await.0,
        credential: None,
        local: ([127, 0, 0, 1], 0).into(),
        remote: ([127, 0, 0, 1], 0).into(),
        closing,
    };
    near.write_all(sent.as_bytes()).await.expect("sent");
    let begun = Instant::now();
    let served = timeout(HOUR, serve_connection(connection, router)).await;
    served.ok().map(|()| begun.elapsed().as_secs())
}

/// Promise: a connection that keeps the server waiting is closed, however it does so; one that waits for the server is not.
#[tokio::test(start_paused = true)]
async fn slow_connections_are_closed() {
    for (sent, expected) in [
        ("", Some(10)),
        ("GET / HTTP/1.1\r\nHost", Some(10)),
        ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", Some(10)),
        ("GET / HTTP/1.1\r\n\r\n", Some(75)),
        ("GET / HTTP/1.1\r\n\r\nGET / HT", Some(75)),
        ("GET /endless HTTP/1.1\r\n\r\n", Some(75)),
        ("GET /quiet HTTP/1.1\r\n\r\n", None),
    ] {
        assert_eq!(closed_after_s(sent).await, expected, "{sent:?}");
    }
}
