//! Clients that break the rules: each gets an error or loses its connection, and the server serves the others.

use crate::support::{Client, Server, call, submit};
use belay_proto::control::MAX_MESSAGE_BYTES;
use belayd::control::Settings;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

const SHORT: Duration = Duration::from_millis(300);

async fn gets_an_error_and_the_end(client: &mut Client) -> String {
    let reply = client.reply().await.expect("an error before the close");
    assert_eq!(reply["error"], "io.belay.Cluster.InvalidMessage", "{reply}");
    assert_eq!(client.reply().await, None, "then the server closes the connection");
    reply["parameters"]["reason"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_message_that_is_no_call_gets_an_error_and_ends_the_connection() {
    let server = Server::start();
    let deep = "[".repeat(10_000);
    for garbage in [
        b"\0".as_slice(),
        b"GET / HTTP/1.1\r\n\r\n\0",
        b"{}\0",
        b"[]\0",
        b"null\0",
        b"{\"method\":7}\0",
        b"{\"method\":\"a\"}{}\0",
        b"\xff\xfe\x80\0",
        b"{\"method\":\"\xff\"}\0",
        deep.as_bytes(),
    ] {
        let mut client = server.connect().await;
        client.send(garbage).await;
        client.send(b"\0").await;
        gets_an_error_and_the_end(&mut client).await;
        server.serves().await;
    }
}

#[tokio::test]
async fn a_client_that_does_not_finish_its_message_loses_its_connection() {
    let server = Server::with(Settings { idle: SHORT, ..Settings::default() });
    let mut client = server.connect().await;
    client.send(b"{\"method\":\"io.belay").await;
    server.serves().await;
    assert!(gets_an_error_and_the_end(&mut client).await.contains("did not finish its message"));
}

#[tokio::test]
async fn a_byte_now_and_then_does_not_keep_the_connection_open() {
    let server = Server::with(Settings { idle: SHORT, ..Settings::default() });
    let mut client = server.connect().await;
    let started = Instant::now();
    while client.stream.write_all(b"x").await.is_ok() {
        assert!(started.elapsed() < Duration::from_secs(120), "the connection stays open");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    server.serves().await;
}

#[tokio::test]
async fn a_silent_client_loses_its_connection() {
    let server = Server::with(Settings { idle: SHORT, ..Settings::default() });
    let mut client = server.connect().await;
    assert_eq!(client.reply().await, None);
}

#[tokio::test]
async fn a_client_that_stops_sending_in_the_middle_of_a_message_gets_an_error() {
    let server = Server::start();
    let mut client = server.connect().await;
    client.send(b"{\"method\"").await;
    client.stream.shutdown().await.unwrap();
    assert!(gets_an_error_and_the_end(&mut client).await.contains("did not finish its message"));
}

/// The peak of this process's resident memory.
fn peak_memory_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_message_of_a_hundred_megabytes_is_refused_and_does_not_fill_the_memory() {
    let server = Server::with(Settings { submit_bytes_of_root: MAX_MESSAGE_BYTES, ..Settings::default() });
    server.serves().await;
    let before = peak_memory_kib();
    let mut client = server.connect().await;
    let chunk = vec![b'x'; 100_000];
    let mut sent = 0;
    for _ in 0..1000 {
        // The server closes the connection as soon as the message is too long.
        if client.stream.write_all(&chunk).await.is_err() {
            break;
        }
        sent += chunk.len();
    }
    assert!(sent < 10 * MAX_MESSAGE_BYTES, "the server read {sent} bytes");
    assert!(gets_an_error_and_the_end(&mut client).await.contains("longer than"));
    // The limit is wide because this process also contains the client and the other tests.
    assert!(peak_memory_kib() - before < 40 * 1024, "from {before} to {} KiB", peak_memory_kib());
    server.serves().await;
}

#[tokio::test]
async fn a_message_of_the_greatest_length_is_answered() {
    let server = Server::start();
    let mut client = server.connect().await;
    let filler = MAX_MESSAGE_BYTES - call("io.belay.Cluster.Status", "{\"x\":\"\"}").len() + 1;
    let message = call("io.belay.Cluster.Status", &format!("{{\"x\":\"{}\"}}", "y".repeat(filler)));
    assert_eq!(message.len(), MAX_MESSAGE_BYTES + 1, "with its NUL");
    client.send(message.as_bytes()).await;
    assert_eq!(client.reply().await.unwrap()["parameters"]["cluster"], "alpha");
}

#[tokio::test]
async fn more_clients_than_places_are_refused_client_with_a_reason() {
    let server = Server::with(Settings { connections_of_operators: 3, ..Settings::default() });
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = server.connect().await;
        client.call("io.belay.Cluster.Status", "{}").await;
        clients.push(client);
    }
    let mut one_too_many = server.connect().await;
    let reply = one_too_many.reply().await.unwrap();
    assert!(reply["parameters"]["reason"].as_str().unwrap().contains("too many connections"), "{reply}");
    assert_eq!(one_too_many.reply().await, None);
    clients.pop();
    assert!(server.slot_is_freed().await, "the slot of the client that left is not free");
}

#[tokio::test]
async fn many_clients_at_once_are_all_served() {
    let server = Server::start();
    let clients = run_many(60, || async {
        let mut client = server.connect().await;
        for _ in 0..20 {
            let reply = client.call("io.belay.Cluster.Status", "{}").await;
            assert_eq!(reply["parameters"]["cluster"], "alpha");
        }
    });
    clients.await;
}

/// Runs this many futures at the same time on this task.
async fn run_many<F: Future<Output = ()>>(count: usize, make: impl Fn() -> F) {
    let mut running: Vec<_> = (0..count).map(|_| Box::pin(make())).collect();
    std::future::poll_fn(|context| {
        running.retain_mut(|future| future.as_mut().poll(context).is_pending());
        if running.is_empty() { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

#[tokio::test]
async fn a_client_that_does_not_read_its_replies_loses_its_connection() {
    let server = Server::with(Settings { write: SHORT, connections_of_operators: 1, ..Settings::default() });
    let service = server.backend.status.lock().unwrap().services[0].clone();
    server.backend.status.lock().unwrap().services = vec![service; 5000];
    let mut client = server.connect().await;
    client.send(call("io.belay.Cluster.Status", "{}").repeat(20)).await;
    // It had the only slot.
    assert!(server.slot_is_freed().await, "the server waits for ever");
    let mut replies = 0;
    let mut chunk = vec![0; 1 << 20];
    let mut bytes = 0;
    while let Ok(count @ 1..) = tokio::io::AsyncReadExt::read(&mut client.stream, &mut chunk).await {
        bytes += count;
        replies += chunk[..count].iter().filter(|byte| **byte == 0).count();
    }
    assert!(replies < 20, "the server kept all {replies} replies, {bytes} bytes");
}

#[tokio::test]
async fn a_client_that_leaves_before_its_verdict_frees_its_slot() {
    let server = Server::with(Settings { connections_of_operators: 1, ..Settings::default() });
    let mut client = server.connect().await;
    client.send(submit("later")).await;
    server.until("the request", |backend| backend.waiting.lock().unwrap().len() == 1).await;
    drop(client);
    server.until("the server's notice", |backend| backend.waiting.lock().unwrap()[0].is_closed()).await;
    assert!(server.slot_is_freed().await, "its slot is not free");
}

#[tokio::test]
async fn a_client_that_only_stops_sending_gets_its_verdict() {
    let server = Server::start();
    let mut client = server.connect().await;
    client.send(submit("later")).await;
    client.stream.shutdown().await.unwrap();
    server.until("the request", |backend| backend.waiting.lock().unwrap().len() == 1).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    let answer = server.backend.waiting.lock().unwrap().pop().unwrap();
    let verdict =
        belay_proto::control::Verdict { code: belay_proto::Code::Success, reason: String::new(), owner: None };
    answer.send(verdict).unwrap();
    assert_eq!(client.reply().await.unwrap()["parameters"]["code"], "success");
    assert_eq!(client.reply().await, None);
}

#[tokio::test]
async fn the_server_notices_when_a_client_that_stopped_sending_leaves() {
    let server = Server::start();
    let mut client = server.connect().await;
    client.send(submit("later")).await;
    client.stream.shutdown().await.unwrap();
    server.until("the request", |backend| backend.waiting.lock().unwrap().len() == 1).await;
    drop(client);
    server.until("the server's notice", |backend| backend.waiting.lock().unwrap()[0].is_closed()).await;
}
