//! The connection to `belay-witness.service`, which writes and reads the heartbeats on the shared storage.
//!
//! The daemon never waits for that service. The node repeats its orders on each new connection, so those that it gives
//! in between are dropped.

use belay_engine::node::Event;
use belay_proto::witness::service::{LINE_BYTES, News, Order};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

const RECONNECT_AFTER: Duration = Duration::from_millis(500);
/// A service that accepts no order for this long is hung. Without a limit, its orders would pile up in memory.
const SEND_WITHIN: Duration = Duration::from_secs(10);

/// Starts the task that keeps the connection, and returns the channel for orders. News go to `events`.
pub(crate) fn connect(socket: PathBuf, events: mpsc::UnboundedSender<Event>) -> mpsc::UnboundedSender<Order> {
    let (sender, mut orders) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while !orders.is_closed() {
            if let Ok(stream) = UnixStream::connect(&socket).await {
                while orders.try_recv().is_ok() {}
                // Here and below, sending fails only if the main loop has exited.
                let _ = events.send(Event::Witness(News::Connected(true)));
                let (from, to) = stream.into_split();
                let ended = tokio::select! {
                    ended = pass_news(from, &events) => ended,
                    ended = pass_orders(to, &mut orders) => ended,
                };
                if let Err(error) = ended {
                    tracing::warn!("lost the connection to belay-witness.service: {error}");
                }
                let _ = events.send(Event::Witness(News::Connected(false)));
            }
            tokio::time::sleep(RECONNECT_AFTER).await;
        }
    });
    sender
}

async fn pass_news(from: OwnedReadHalf, events: &mpsc::UnboundedSender<Event>) -> io::Result<()> {
    let (mut from, mut line) = (BufReader::new(from), Vec::new());
    while (&mut from).take(LINE_BYTES as u64).read_until(b'\n', &mut line).await? > 0 {
        // The parser's error could quote a key.
        let news = serde_json::from_slice(&line).map_err(|_| io::Error::other("it sent an unknown message"))?;
        let _ = events.send(Event::Witness(news));
        line.clear();
    }
    Ok(())
}

async fn pass_orders(mut to: OwnedWriteHalf, orders: &mut mpsc::UnboundedReceiver<Order>) -> io::Result<()> {
    while let Some(order) = orders.recv().await {
        let line = serde_json::to_string(&order)? + "\n";
        tokio::time::timeout(SEND_WITHIN, to.write_all(line.as_bytes())).await??;
    }
    Ok(())
}
