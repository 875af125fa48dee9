//! The Unix socket server. Each client has one thread that reads its calls and one that writes the messages to it.

use crate::agent::Agent;
use crate::reply::{Client, OpenCall, Reply};
use crate::{check, log, service, unmanaged};
use belay_proto::resources::{Answer, Call, Message, Order, VERSION};
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// The maximum length of a line, in bytes. It is large because `Watch` contains all services of the configuration.
const LINE_MAX: u64 = 16 << 20;
/// A client that reads nothing for this long is disconnected.
const WRITE_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn accept(agent: &Arc<Agent>, listener: UnixListener) {
    let agent = agent.clone();
    thread::spawn(move || {
        for (number, stream) in (0..).zip(listener.incoming()) {
            let Ok(stream) = stream else {
                thread::sleep(Duration::from_millis(100));
                continue;
            };
            let agent = agent.clone();
            thread::spawn(move || {
                if let Err(error) = serve_client(&agent, number, &stream) {
                    log::warn(format_args!("closed the connection of a client: {error}"));
                    let _ = stream.shutdown(Shutdown::Both);
                }
                agent.status.unsubscribe(number);
            });
        }
    });
}

fn serve_client(agent: &Arc<Agent>, number: u64, stream: &UnixStream) -> io::Result<()> {
    if getsockopt(stream, PeerCredentials)?.uid() != 0 {
        return Err(io::Error::other("only root may connect"));
    }
    let client = spawn_writer(stream.try_clone()?)?;
    client.send(Message::Hello { version: VERSION });
    let mut reader = BufReader::new(stream);
    loop {
        let mut line = Vec::new();
        match reader.by_ref().take(LINE_MAX).read_until(b'\n', &mut line) {
            Ok(length) if line.ends_with(b"\n") || length as u64 == LINE_MAX => {}
            _ => return Ok(()),
        }
        if !line.ends_with(b"\n") {
            return Err(io::Error::other(format!("a line has more than {LINE_MAX} bytes")));
        }
        match serde_json::from_slice(&line) {
            Ok(call) => dispatch(agent, number, &client, call),
            Err(_) => refuse(agent, &client, &line)?,
        }
    }
}

/// Answers a call that this version does not know. The parser's message is left out, since it may quote a password.
fn refuse(agent: &Arc<Agent>, client: &Client, line: &[u8]) -> io::Result<()> {
    let id = serde_json::from_slice::<serde_json::Value>(line).ok().and_then(|call| call.get("id")?.as_u64());
    let id = id.ok_or_else(|| io::Error::other("a line is no call"))?;
    let text = "the resource agent does not know this order; run: systemctl restart belay-resources";
    Reply::new(&agent.open_calls, client, id).send(Answer::Failed(text.to_owned()));
    Ok(())
}

fn spawn_writer(mut stream: UnixStream) -> io::Result<Client> {
    stream.set_write_timeout(Some(WRITE_WITHIN))?;
    let (sender, messages) = mpsc::channel::<(Message, Option<OpenCall>)>();
    thread::spawn(move || {
        for (message, _open) in messages {
            let Ok(mut line) = serde_json::to_vec(&message) else { break };
            line.push(b'\n');
            if stream.write_all(&line).is_err() {
                break;
            }
        }
        let _ = stream.shutdown(Shutdown::Both);
    });
    Ok(Client(sender))
}

fn dispatch(agent: &Arc<Agent>, number: u64, client: &Client, call: Call) {
    let reply = Reply::new(&agent.open_calls, client, call.id);
    // `Look` subscribes too, so that a client can learn a condition without sending `Watch`, which would replace the
    // watched resource groups.
    if matches!(call.what, Order::Look { .. }) && !agent.status.has_client(number) {
        agent.status.subscribe(number, client);
    }
    let name = match call.what {
        Order::Watch { .. } | Order::Check { .. } if service::is_late(call.begin_by_ms) => {
            return reply.send(Answer::Late);
        }
        Order::Watch { trees } => {
            agent.status.watch(trees);
            unmanaged::scan(agent, None);
            agent.programs_changed.wake();
            agent.status.subscribe(number, client);
            return reply.send(Answer::Done);
        }
        Order::Check { tree } => {
            let agent = agent.clone();
            thread::spawn(move || reply.send(Answer::Checked(check::findings(&agent, &tree))));
            return;
        }
        Order::Start { ref name, .. }
        | Order::Test { ref name, .. }
        | Order::Stop { ref name }
        | Order::Look { ref name }
        | Order::Change { ref name }
        | Order::Restart { ref name, .. }
        | Order::LeaveStopped { ref name, .. }
        | Order::Convalesce { ref name } => name.clone(),
    };
    service::enqueue(agent, &name, call, reply);
}
