//! Tests the dashboard behind a proxy that terminates TLS.

use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use meshwork::admin::JobState;
use meshwork_test_support::web::serve;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, crypto};

use super::shop::{failing, node, until_stored};
use super::tab::Tab;

/// A reverse proxy with a self-signed certificate, which the tests' browser accepts.
#[derive(Clone, Copy)]
pub(super) struct Proxy {
    pub(super) upstream: SocketAddr,
    /// The start of each path, which the proxy removes.
    pub(super) prefix: &'static str,
    /// Whether the browser's `Host` is passed on. By default, nginx sends the upstream's address.
    pub(super) keeps_host: bool,
}

impl Proxy {
    /// Starts the proxy, and returns its origin.
    pub(super) async fn start(self) -> String {
        let (tls, listener) = (acceptor(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let origin = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(self.forward(tls.clone(), client));
            }
        });
        origin
    }

    /// Forwards one request.
    async fn forward(self, tls: TlsAcceptor, client: TcpStream) -> io::Result<()> {
        let (mut client, mut head) = (BufReader::new(tls.accept(client).await?), String::new());
        client.read_line(&mut head).await?;
        head = head.replacen(&format!(" {}/", self.prefix), " /", 1);
        loop {
            let mut line = String::new();
            client.read_line(&mut line).await?;
            let Some((name, value)) = line.split_once(':') else { break };
            head += &match &*name.to_lowercase() {
                "host" if !self.keeps_host => {
                    format!("Host: {}\r\nX-Forwarded-Host:{value}", self.upstream)
                }
                "connection" => String::new(),
                _ => line.clone(),
            };
        }
        head +=
            "Connection: close\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 127.0.0.1\r\n\r\n";
        let mut server = TcpStream::connect(self.upstream).await?;
        server.write_all(head.as_bytes()).await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
    }
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, which a test does not need")]
fn acceptor() -> TlsAcceptor {
    let folder = tempfile::tempdir().unwrap();
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=127.0.0.1 -keyout key -out cert";
    let made =
        Command::new("openssl").args(arguments.split(' ')).current_dir(&folder).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let certificate = CertificateDer::from_pem_file(folder.path().join("cert")).unwrap();
    let key = PrivateKeyDer::from_pem_file(folder.path().join("key")).unwrap();
    let config = ServerConfig::builder_with_provider(crypto::ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(config.with_single_cert(vec![certificate], key).unwrap()).into()
}

#[test_macros::actix]
async fn page_reads_changes_and_streams_through_a_tls_proxy() {
    for (prefix, keeps_host) in [("", true), ("/ops/jobs", false)] {
        let mesh = node("a").start().await.unwrap();
        let dead = mesh.enqueue(failing("ada", "declined")).await.unwrap();
        until_stored(&mesh, 1, JobState::Dead).await;
        let (tab, page) = (Tab::new().await, serve(&mesh));
        let origin = Proxy { upstream: page.address(), prefix, keeps_host }.start().await;

        let direct = format!("http://{}", page.address());
        tab.open(&page.url().replace(&direct, &format!("{origin}{prefix}"))).await;
        tab.shows("#tiles [data-key=Dead]", "1").await;
        assert_eq!(tab.value("location.href").await, format!("{origin}{prefix}/"));
        tab.go(&format!("jobs/{}", dead.id())).await;
        tab.press("#retry").await;
        tab.confirm("Retry charge").await;
        until_stored(&mesh, 1, JobState::Succeeded).await;
        tab.view("mesh").await;
        tab.until("$('#totals b') && text('#connection') == 'Live'").await;
        tab.close().await;
    }
}
