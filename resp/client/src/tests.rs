use futures::FutureExt;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};

use super::*;
use crate::codec::LINE_BYTES_MAX;

const REPLY_BYTES_MAX: usize = 1 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client, and the server's end of its connection, which has already sent `output`.
async fn connected(output: &[u8]) -> (Client, DuplexStream) {
    let (ours, mut server) = duplex(1 << 20);
    server.write_all(output).await.unwrap();
    (Client::new(Box::new(ours), REPLY_BYTES_MAX, TIMEOUT), server)
}

#[tokio::test]
async fn a_pipeline_gets_its_replies_in_order() {
    let (mut client, mut server) = connected(b"+PONG\r\n-ERR no\r\n:3").await;
    client.send(&[&["PING"][..], &["GET", "k"]]).await.unwrap();
    client.send_raw(b"\n").await.unwrap();
    assert_eq!(client.reply().await.unwrap(), Value::Status("PONG".into()));
    assert_eq!(client.buffered_reply().unwrap(), Some(Value::Error("ERR no".into())));
    assert_eq!(client.buffered_reply().unwrap(), None);
    drop(client);
    let mut sent = String::new();
    server.read_to_string(&mut sent).await.unwrap();
    assert_eq!(sent, "*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\n");
}

#[tokio::test]
async fn a_cancelled_read_loses_nothing() {
    let (mut client, mut server) = connected(b"*2\r\n:1\r\n$2\r\na").await;
    assert!(client.reply().now_or_never().is_none());
    server.write_all(b"b\r\n").await.unwrap();
    let expected = Value::Array(vec![Value::Integer(1), Value::Bulk("ab".into())]);
    assert_eq!(client.reply().await.unwrap(), expected);
}

#[tokio::test]
async fn a_snapshot_and_its_stream_may_arrive_in_one_read() {
    let (mut client, _server) =
        connected(b"+OK\r\n\n\n+FULLRESYNC id 0\r\n\n$3\r\nrdbPING\r\n").await;
    client.call(&["REPLCONF"]).await.unwrap();
    assert_eq!(client.line().await.unwrap(), "+FULLRESYNC id 0");
    assert_eq!(client.line().await.unwrap(), "$3");
    assert_eq!(client.read_raw(3).await.unwrap(), "rdb");
    assert_eq!(client.read_raw(usize::MAX).await.unwrap(), "PING\r\n");
}

#[tokio::test]
async fn deep_and_large_output_is_refused() {
    let (mut client, _server) = connected(&b"*1\r\n".repeat(12_000)).await;
    assert!(matches!(client.reply().await, Err(ClientError::Reply(DecodeError::TooDeep))));
    let (mut client, _server) = connected(b"$999999999\r\n").await;
    assert!(matches!(client.reply().await, Err(ClientError::Reply(DecodeError::TooLong(_)))));
    let (mut client, _server) = connected(&vec![b'x'; LINE_BYTES_MAX + 1]).await;
    assert!(matches!(client.line().await, Err(ClientError::LineTooLong)));
}

#[tokio::test]
async fn a_truncated_reply_is_a_closed_connection() {
    let (mut client, server) = connected(b"$5\r\nab").await;
    drop(server);
    assert!(matches!(client.reply().await, Err(ClientError::Closed)));
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let (mut client, _server) = connected(b"$5\r\nab").await;
    client.timeout = Duration::from_millis(1);
    assert!(matches!(client.reply().await, Err(ClientError::TimedOut(_))));
}
