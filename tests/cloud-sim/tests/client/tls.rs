//! HTTPS, as the service speaks it.

use crate::server::{Answer, Heard, head, serve, serve_wrapped};
use crate::{called, client, endpoints, lookup, settings, variables};
use berth_cloud::alibaba::client::{Client, Proxy};
use berth_cloud::error::Cause;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// A server with a certificate of its own for that name.
fn server(name: &str) -> (String, Heard, CertificateDer<'static>) {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
    let certificate = made.cert.der().clone();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider);
    let config = config
        .with_safe_default_protocol_versions()
        .expect("versions");
    let config = config.with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.clone()], key);
    let config = Arc::new(config.expect("the key is the certificate's"));
    let wrap = move |stream| {
        let connection = ServerConnection::new(Arc::clone(&config)).ok()?;
        Some(StreamOwned::new(connection, stream))
    };
    let nothing = r#"{"RequestId":"r","Instances":{"Instance":[]}}"#;
    let (endpoint, heard) = serve_wrapped(wrap, |_| Answer::Says(200, nothing.to_owned()));
    let port = endpoint.rsplit(':').next().expect("a port").to_owned();
    (format!("https://localhost:{port}"), heard, certificate)
}

/// A call to it by one who trusts that certificate; the cause, if it failed.
async fn cause(endpoint: &str, trusted: Option<CertificateDer<'static>>) -> Option<Cause> {
    let mut settings = settings(&variables(endpoint));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted);
    settings.roots = roots;
    let client = Client::new(settings).expect("a client");
    called(&client).await.err().map(|error| error.cause)
}

/// Promise: calls go only to a server that can prove its name; to another not a byte of them goes out.
#[tokio::test]
async fn servers_prove_their_names() {
    let (endpoint, heard, certificate) = server("localhost");
    assert_eq!(cause(&endpoint, Some(certificate)).await, None);
    assert_eq!(heard.heads().len(), 1);
    assert_eq!(cause(&endpoint, None).await, Some(Cause::NotSent));
    assert_eq!(heard.heads().len(), 1);
    let (endpoint, heard, certificate) = server("another");
    let refused = cause(&endpoint, Some(certificate)).await;
    assert_eq!((refused, heard.heads().len()), (Some(Cause::NotSent), 0));
}

/// Starts a proxy that tunnels every connection to this loopback port. Returns its address, and the
/// heads of the requests that it gets.
fn proxy_to(port: u16) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    let (sender, heads) = channel();
    thread::spawn(move || {
        for mut caller in listener.incoming().flatten() {
            let _ = sender.send(head(&mut caller).expect("a request"));
            let server = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
            let established = b"HTTP/1.1 200 Connection established\r\n\r\n";
            caller.write_all(established).expect("written");
            for (from, to) in [(&caller, &server), (&server, &caller)] {
                let mut from = from.try_clone().expect("a socket");
                let mut to = to.try_clone().expect("a socket");
                thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    (address, heads)
}

/// Promise: HTTPS calls go through the proxy with its password, unless `NO_PROXY` names their host.
#[tokio::test]
async fn calls_use_the_proxy() {
    let (endpoint, _, certificate) = server("localhost");
    let authority = endpoint.trim_start_matches("https://");
    let (proxy, heads) = proxy_to(authority.rsplit(':').next().unwrap().parse().unwrap());
    for (name, exceptions, is_used) in [
        ("HTTPS_PROXY", "", true),
        ("https_proxy", "example.org", true),
        ("HTTPS_PROXY", "example.org, localhost", false),
        ("HTTPS_PROXY", "*", false),
    ] {
        let mut variables = variables(&endpoint);
        variables.push((name, format!("http://user:p%40ss@{proxy}")));
        variables.push(("no_proxy", exceptions.to_owned()));
        let mut settings = settings(&variables);
        settings.roots.add(certificate.clone()).unwrap();
        called(&Client::new(settings).unwrap()).await.unwrap();
        let head = heads.try_recv().unwrap_or_default();
        assert_eq!(head.starts_with(&format!("CONNECT {authority} ")), is_used);
        assert_eq!(head.contains("Basic dXNlcjpwQHNz"), is_used);
    }
}

/// Promise: a proxy's refusal and an invalid proxy are named without the password, and the metadata
/// service is never asked through a proxy.
#[tokio::test]
async fn a_bad_proxy_is_named() {
    let (proxy, asked) = serve(|_| Answer::Says(407, String::new()));
    let (endpoint, heard, _) = server("localhost");
    let url = format!("http://user:hidden@{proxy}");
    let proxies = ["HTTPS_PROXY", "HTTP_PROXY"].map(|name| (name, url.clone()));
    let variables = [&variables(&endpoint)[..], &proxies].concat();
    let error = called(&client(&variables)).await.unwrap_err();
    assert_eq!((error.cause, heard.connections()), (Cause::NotSent, 0));
    let message = &error.message;
    assert!(message.contains(&proxy) && message.contains("407") && !message.contains("hidden"));

    let (metadata, heard) = serve(|_| Answer::Says(404, String::new()));
    let variables = [&endpoints(&metadata)[..], &proxies].concat();
    called(&client(&variables)).await.unwrap_err();
    assert_eq!((heard.heads().len(), asked.heads().len()), (2, 1));

    for url in ["socks5://user:hidden@127.0.0.1:1080", "not a hidden URL"] {
        let variables = [("HTTPS_PROXY", url.to_owned())];
        let refused = Proxy::from_environment(&lookup(&variables)).err().unwrap();
        assert!(!refused.to_string().contains("hidden"));
    }
}
