//! The way back to a client: its queue of messages, and the answer to one call.

use belay_proto::resources::{Answer, Message};
use belay_system::lock;
use std::sync::{Arc, Mutex, mpsc};

/// The queue of messages to a client. Sending never blocks.
#[derive(Clone)]
pub(crate) struct Client(pub(crate) mpsc::Sender<(Message, Option<OpenCall>)>);

impl Client {
    /// Returns whether the client is still connected.
    pub(crate) fn send(&self, message: Message) -> bool {
        self.0.send((message, None)).is_ok()
    }
}

/// A guard that keeps the agent from exiting until the answer to a call has been written.
pub(crate) struct OpenCall(Arc<Mutex<usize>>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        *lock(&self.0) -= 1;
    }
}

/// The handle through which a call is answered, exactly once.
pub(crate) struct Reply {
    pub(crate) id: u64,
    pub(crate) client: Client,
    pub(crate) open: OpenCall,
}

impl Reply {
    pub(crate) fn new(open_calls: &Arc<Mutex<usize>>, client: &Client, id: u64) -> Self {
        *lock(open_calls) += 1;
        Self { id, client: client.clone(), open: OpenCall(open_calls.clone()) }
    }

    pub(crate) fn send(self, answer: Answer) {
        let _ = self.client.0.send((Message::Answer { id: self.id, answer }, Some(self.open)));
    }
}
