//! Clients that misuse the control socket must cost the daemon little memory and other clients no time.

use anyhow::{Context, Result, ensure};
use belay_faults::{Cluster, Configuration};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// How much its peak memory may grow. The test is root, whose message may contain a whole configuration. A growing
/// buffer can hold one and its copy.
const ALLOWED_KIB: u64 = 2 * belay_proto::control::MAX_SUBMIT_BYTES as u64 / 1024;

/// The peak memory of a process.
fn peak_kib(pid: i32) -> Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(line.split_whitespace().next().context("no number")?.parse()?)
}

fn connect(cluster: &Cluster) -> Result<UnixStream> {
    let stream = UnixStream::connect(cluster.run.host(1).socket())?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    stream.set_write_timeout(Some(Duration::from_secs(20)))?;
    Ok(stream)
}

/// The daemon's answer before it closes the connection.
fn answer(mut stream: UnixStream) -> Result<String> {
    let mut bytes = Vec::new();
    match stream.read_to_end(&mut bytes) {
        // The daemon closed the connection before it had read everything.
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error.into()),
        _ => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// Sends several kinds of invalid messages, and 100 MB without an end.
fn misbehave(cluster: &Cluster) -> Result<()> {
    for garbage in [&b"\xff\xfe\x00"[..], b"GET / HTTP/1.1\r\n\r\n\0", b"\0", b"[[[[[[[[\0", b"{\"method\":7}\0"] {
        let mut stream = connect(cluster)?;
        stream.write_all(garbage)?;
        let said = answer(stream)?;
        ensure!(said.contains("InvalidMessage"), "to {garbage:?} it says {said:?}");
    }
    // Without a NUL the message has no end.
    let chunk = vec![b'x'; 1024 * 1024];
    let mut stream = connect(cluster)?;
    let sent = (0..100).take_while(|_| stream.write_all(&chunk).is_ok()).count();
    ensure!(sent < 100, "the daemon read everything");
    Ok(())
}

#[test]
fn clients_that_send_invalid_or_endless_messages_do_not_delay_others() -> Result<()> {
    let cluster = Arc::new(Cluster::start(&Configuration::of(&["one"]))?);
    let daemon = cluster.program(1, "belayd")?;
    let before = peak_kib(daemon)?;

    // A well-behaved client works at the same time.
    let (stop, answers) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
    let honest = {
        let (cluster, stop, answers) = (Arc::clone(&cluster), Arc::clone(&stop), Arc::clone(&answers));
        std::thread::spawn(move || -> Result<()> {
            while !stop.load(Ordering::Relaxed) {
                cluster.status(1)?;
                answers.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(5));
            }
            Ok(())
        })
    };

    let mut half = connect(&cluster)?;
    half.write_all(b"{\"method\":\"io.belay.Cluster.Sta")?;
    let mut rounds = 0;
    while rounds < 3 || answers.load(Ordering::Relaxed) < 50 && !honest.is_finished() {
        misbehave(&cluster)?;
        rounds += 1;
    }

    stop.store(true, Ordering::Relaxed);
    honest.join().unwrap().context("the well-behaved client")?;
    let grown = peak_kib(daemon)?.saturating_sub(before);
    ensure!(grown <= ALLOWED_KIB, "the daemon needed {grown} KiB more");
    ensure!(cluster.program(1, "belayd")? == daemon, "the daemon ended");
    cluster.succeeds(1, &["clusvcadm", "-R", "vm:one"])?;
    drop(half);
    Arc::into_inner(cluster).context("another thread still uses the cluster")?.end()
}
