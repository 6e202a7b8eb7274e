//! Backups from the image's own file system: certificate authorities and proxies.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use compat_tests::image::Image;
use compat_tests::minio::{AUTHORITY_IN_IMAGE, Minio};
use compat_tests::ports;
use compat_tests::standalone::Standalone;

/// `me:secret`, as a client sends it to a proxy.
const LOGIN: &str = "Basic bWU6c2VjcmV0";

/// A node with one key, and what is needed to back it up.
struct Setup {
    node: Standalone,
    minio: Minio,
    image: Image,
}

impl Setup {
    fn start() -> Setup {
        let (node, minio, image) = (Standalone::start(&[]), Minio::start(), Image::create());
        node.client().call(&["SET", "key", "value"]);
        image.add(&minio.authority(), AUTHORITY_IN_IMAGE);
        Setup { node, minio, image }
    }

    /// Runs `ringfort admin` in the image. Returns its output, as an error if it fails.
    fn admin(
        &self,
        node: &Standalone,
        words: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<String, String> {
        let peer = ports::address(node.port, 10_000).to_string();
        let mut command = self.image.command();
        command.args(["admin", "--node", &peer]).args(words);
        command.envs(self.minio.environment()).envs(variables.iter().copied());
        let output = command.output().expect("the program runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn back_up(&self, variables: &[(&str, &str)]) -> Result<String, String> {
        self.admin(&self.node, &["backup", &self.minio.address("shop")], variables)
    }

    fn expect_round_trip(&self, variables: &[(&str, &str)]) {
        let (address, empty) = (self.minio.address("shop"), Standalone::start(&[]));
        self.back_up(variables).expect("the backup succeeds");
        self.admin(&self.node, &["backups", &address, "--verify"], variables)
            .expect("it is intact");
        self.admin(&empty, &["restore", &address], variables).expect("it can be restored");
        assert_eq!(empty.client().call(&["GET", "key"]).text(), "value");
    }
}

#[test]
#[ignore = "cargo xtask test: root, minio"]
fn the_image_backs_up_and_restores_over_https() {
    let setup = Setup::start();
    setup.expect_round_trip(&[("AWS_CA_BUNDLE", AUTHORITY_IN_IMAGE)]);
    setup.back_up(&[("SSL_CERT_FILE", AUTHORITY_IN_IMAGE)]).unwrap();
}

#[test]
#[ignore = "cargo xtask test: root, minio"]
fn a_storage_that_is_not_trusted_is_refused_with_what_to_set() {
    let setup = Setup::start();
    let why = setup.back_up(&[]).unwrap_err();
    assert!(why.contains("UnknownIssuer") && why.contains("set AWS_CA_BUNDLE to"), "{why}");
    std::fs::write(setup.image.data().join("empty"), "").unwrap();
    for variable in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"] {
        for (file, cause) in [("/missing", "No such file"), ("/data/empty", "no certificate")] {
            let why = setup.back_up(&[(variable, file)]).unwrap_err();
            assert!(why.contains(&format!("{variable} names {file}")), "{why}");
            assert!(why.contains(cause) && why.contains("PEM"), "{why}");
        }
    }
}

#[test]
#[ignore = "cargo xtask test: root, minio"]
fn the_image_reaches_the_storage_through_a_proxy() {
    let setup = Setup::start();
    let (port, requests) = start_proxy(setup.minio.port);
    let proxy = format!("http://me:secret@127.0.0.1:{port}");
    let trust = ("AWS_CA_BUNDLE", AUTHORITY_IN_IMAGE);
    setup.back_up(&[trust, ("HTTPS_PROXY", &proxy), ("no_proxy", "127.0.0.1")]).unwrap();
    assert_eq!(requests.try_iter().count(), 0);

    setup.expect_round_trip(&[trust, ("https_proxy", &proxy)]);
    let tunnel = format!("CONNECT 127.0.0.1:{} HTTP/1.1", setup.minio.port);
    assert!(requests.try_iter().filter(|request| *request == tunnel).count() >= 3);

    let why = setup.back_up(&[trust, ("HTTPS_PROXY", &format!("127.0.0.1:{port}"))]).unwrap_err();
    assert!(why.contains("through the proxy") && why.contains("authorization required"), "{why}");
}

#[test]
#[ignore = "cargo xtask test: root, minio"]
fn plain_http_needs_no_authority_and_uses_its_own_proxy() {
    let setup = Setup::start();
    let (port, requests) = start_proxy(setup.minio.port);
    let proxy = format!("http://me:secret@127.0.0.1:{port}");
    let endpoint = format!("http://127.0.0.1:{}", setup.minio.port);
    let variables =
        [("AWS_ENDPOINT_URL", &*endpoint), ("HTTP_PROXY", &proxy), ("SSL_CERT_FILE", "/missing")];
    let why = setup.back_up(&variables).unwrap_err();
    assert!(why.contains("access was denied"), "{why}");
    let request = requests.try_recv().expect("the proxy was asked");
    assert!(request.contains(&format!(" {endpoint}/backups")), "{request}");
}

/// Starts a proxy that demands a login, makes tunnels only to this port, and forbids other requests. Returns its port,
/// and the first lines of the requests that had the login.
fn start_proxy(storage_port: u16) -> (u16, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it listens").port();
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || serve(&client, storage_port, &sender));
        }
    });
    (port, requests)
}

fn serve(mut client: &TcpStream, storage_port: u16, requests: &Sender<String>) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let is_login = |line: &String| {
        line.to_lowercase().starts_with("proxy-authorization:") && line.ends_with(LOGIN)
    };
    if !head.iter().any(is_login) {
        return client.write_all(b"HTTP/1.1 407 Login\r\ncontent-length: 0\r\n\r\n");
    }
    // The test may be over.
    let _ = requests.send(head[0].clone());
    if !head[0].starts_with("CONNECT ") {
        client.write_all(b"HTTP/1.1 403 No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
        return io::copy(&mut reader, &mut io::sink()).map(drop);
    }
    let storage = TcpStream::connect(("127.0.0.1", storage_port))?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    thread::scope(|scope| {
        let (mut from, mut to) = (&storage, client);
        scope.spawn(move || io::copy(&mut from, &mut to));
        let sent = io::copy(&mut reader, &mut &storage);
        storage.shutdown(Shutdown::Both).and(sent.map(drop))
    })
}
