//! The entry point for fuzzing: runs the real server between a client that sends arbitrary bytes and a stub of the main
//! loop.

use super::Settings;
use super::connection::serve_client;
use super::methods::Backend;
use super::peer::Peer;
use super::query::ControlQuery;
use super::slots::Slots;
use belay_proto::agent::{DomainDefinition, Objections};
use belay_proto::control::{Phase, Status, Verdict};
use belay_proto::{Code, Index, NodeId, Term, Timestamp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{broadcast, mpsc};

/// Sends the bytes to the server and returns its replies, each with its NUL.
///
/// # Errors
/// When a socket or the runtime cannot be created.
pub fn replies(bytes: &[u8]) -> std::io::Result<Vec<Vec<u8>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let (server, client) = UnixStream::pair()?;
        let (queries, mut asked) = mpsc::channel(1);
        let serving = async move {
            let settings = Settings::default();
            let backend = Backend::new(queries, settings.answer, None);
            let slot = Slots::new(&settings).take(Peer { uid: 0, operator: true })?;
            Some(serve_client(server, &slot, &backend, &settings).await)
        };
        let main_loop = async move {
            while let Some(query) = asked.recv().await {
                reply_to(query);
            }
        };
        let (_, received, ()) = tokio::join!(serving, send_and_receive(client, bytes), main_loop);
        Ok(received.split_inclusive(|byte| *byte == 0).map(<[u8]>::to_vec).collect())
    })
}

/// Sends and receives at the same time, because the socket's buffers are small.
async fn send_and_receive(mut client: UnixStream, bytes: &[u8]) -> Vec<u8> {
    let (mut reader, mut writer) = client.split();
    let send = async {
        // Fails when the server closes the connection early.
        let _ = writer.write_all(bytes).await;
        let _ = writer.shutdown().await;
    };
    let mut received = Vec::new();
    let _ = tokio::join!(send, reader.read_to_end(&mut received));
    received
}

fn reply_to(query: ControlQuery) {
    match query {
        ControlQuery::Status(answer) => drop(answer.send(empty_status())),
        ControlQuery::Submit { answer, .. } => {
            drop(answer.send(Verdict { code: Code::NoService, reason: String::new(), owner: None }));
        }
        ControlQuery::Backup(answer) => drop(answer.send(Default::default())),
        ControlQuery::Renewal(answer) => drop(answer.send(Default::default())),
        ControlQuery::Checks(answer) => drop(answer.send(Default::default())),
        ControlQuery::Why { answer, .. } => drop(answer.send(None)),
        ControlQuery::Definition { answer, .. } => drop(answer.send(None)),
        ControlQuery::Domain { answer, .. } => drop(answer.send(Ok(DomainDefinition::default()))),
        ControlQuery::DiskConflict { answer, .. } => drop(answer.send(None)),
        ControlQuery::Validate { answer, .. } => drop(answer.send(Ok(Objections::default()))),
        ControlQuery::Files(_) | ControlQuery::Reload { .. } => {}
        ControlQuery::Snapshot(answer) => drop(answer.send(String::new())),
        ControlQuery::Events { answer, .. } => drop(answer.send(Ok((Vec::new(), broadcast::channel(1).1)))),
    }
}

fn empty_status() -> Status {
    Status {
        cluster: String::new(),
        config_version: 0,
        node: NodeId(1),
        phase: Phase::Joining,
        quorate: false,
        term: Term(0),
        index: Index(0),
        committed: Index(0),
        time: Timestamp(0),
        age_ms: 0,
        locked: false,
        disarmed: None,
        members: Vec::new(),
        services: Vec::new(),
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: Vec::new(),
        alarm_details: Vec::new(),
        rights: belay_proto::control::Rights::default(),
        balance: None,
        patch: None,
    }
}
