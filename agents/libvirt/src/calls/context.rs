//! What calls work with: the agent's shared state (`Context`), and a call's connection to libvirt (`Session`).

use super::faults::{failed, is, unless_missing};
use crate::dispatcher::OpenCall;
use crate::domains::Domains;
use crate::hardware::cpu::GuestModels;
use crate::image_locks::ImageLocks;
use crate::left_images::writer::NoteWriter;
use crate::link::{CallConnection, Connection, ConnectionManager};
use crate::lister::DomainLister;
use crate::native;
use crate::paths::StorageProber;
use belay_config::definition::{SignsOfLife, Switch};
use belay_proto::agent::{DomainState, Fault, FaultKind};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Instant, SystemTime};
use virt::connect::Connect;
use virt::domain::Domain;
use virt::error::{Error, ErrorNumber};

/// What all calls share.
pub(crate) struct Context {
    pub(crate) domains: Arc<Domains>,
    pub(crate) link: Arc<ConnectionManager>,
    pub(crate) lister: DomainLister,
    pub(crate) vitals: VitalsReader,
    pub(crate) guest_models: GuestModels,
    /// The bandwidth limits of the migrations in progress, by domain.
    pub(crate) bandwidths: Mutex<BTreeMap<String, Bandwidth>>,
    /// The reason if this hypervisor cannot migrate domains.
    pub(crate) cannot_migrate: Option<&'static str>,
    /// Whether the hypervisor is `qemu:///system`.
    pub(crate) is_system: bool,
    pub(crate) paths: StorageProber,
    /// A separate circuit breaker for resolving disk claims. A start tolerates a timeout there. In `paths`, the timeout
    /// would mark the directory as hung, and fail this start and those of all other VMs in the directory.
    pub(crate) claim_paths: StorageProber,
    /// A separate circuit breaker for following the notes of `left_images`. A note can name any path, so it must not be
    /// able to mark a directory as hung in `paths`.
    pub(crate) note_paths: StorageProber,
    pub(crate) note_writer: NoteWriter,
    /// The last comparison of QEMU's images with libvirt's, by domain. It is kept after the domain has ended.
    pub(crate) checked_images: Mutex<BTreeMap<String, CheckedImages>>,
    pub(crate) image_locks: ImageLocks,
    /// When a check of each network storage last timed out.
    pub(crate) silent_storage: Mutex<BTreeMap<String, Instant>>,
}

/// What `switches` has found, and under which conditions.
#[derive(Clone)]
pub(crate) struct CheckedImages {
    pub(super) pid: u32,
    pub(super) status_written: Option<SystemTime>,
    pub(super) connection: Weak<Connection>,
    pub(super) switches: Vec<FoundSwitch>,
}

#[derive(Clone)]
pub(super) struct FoundSwitch {
    pub(super) switch: Switch,
    /// Whether the VM may start from the new image without an administrator's choice.
    pub(super) is_trusted: bool,
}

/// The bandwidth limits of a migration, in MiB/s.
#[derive(Clone, Copy)]
pub(crate) struct Bandwidth {
    /// The limit for all migrations together.
    pub(super) total: u64,
    /// The domain's own limit from before the migration (`virsh migrate-setspeed`).
    pub(super) own: u64,
    /// The number of migrations that share `total`.
    pub(super) shared_by: u32,
}

impl Bandwidth {
    pub(super) fn limit(self) -> u64 {
        // libvirt treats 0 as unlimited, so never round down to it.
        let share = (self.total / u64::from(self.shared_by.max(1))).max(1);
        if self.own == 0 { share } else { share.min(self.own) }
    }
}

/// The state that `vitals` and `ask_guest_agent` keep between calls.
#[derive(Default)]
pub(crate) struct VitalsReader {
    /// The cached devices of each domain, by pid.
    pub(super) devices: Mutex<BTreeMap<u32, Arc<SignsOfLife>>>,
    /// Counts the threads that query QEMU: each holds a reference.
    pub(super) threads: Arc<()>,
    /// When each outstanding query to a guest agent began, by domain.
    pub(super) agent_questions: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Context {
    /// Opens the connection of a call.
    pub(super) fn session<'a>(&'a self, open_call: &'a Arc<OpenCall>) -> Result<Session<'a>, Fault> {
        Ok(Session { context: self, open_call, connection: self.link.connection_for(open_call)? })
    }

    /// Translates a libvirt error into a fault.
    pub(super) fn fault(&self, connection: &Connection, error: &Error) -> Fault {
        let message = error.message().to_owned();
        let is = |number| is(error, number);
        // Test the connection instead of trusting the error code, which may be about the connection to the target of a
        // migration.
        let kind = if !self.link.check_alive(connection) {
            FaultKind::Unreachable
        } else if is(ErrorNumber::XmlError) || is(ErrorNumber::XmlDetail) || is(ErrorNumber::XmlInvalidSchema) {
            FaultKind::BadDefinition
        } else if is(ErrorNumber::NoSupport)
            || is(ErrorNumber::OperationUnsupported)
            || is(ErrorNumber::ArgumentUnsupported)
        {
            FaultKind::Unsupported
        } else {
            FaultKind::Failed
        };
        Fault { kind, message }
    }
}

/// A call with its connection to libvirt.
pub(super) struct Session<'a> {
    pub(super) context: &'a Context,
    pub(super) open_call: &'a Arc<OpenCall>,
    pub(super) connection: CallConnection,
}

impl Session<'_> {
    /// Calls libvirt when a slot is free, and translates its error.
    pub(super) fn ask<T>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Connect) -> Result<T, Error>,
    ) -> Result<T, Fault> {
        self.open_call.in_libvirt(doing, || work(self.connection.connect()))?.map_err(|error| self.fault(&error))
    }

    /// Looks up a domain and applies `read` to it, like `ask`. Returns `None` if libvirt does not have the domain.
    pub(super) fn look_up<T>(
        &self,
        name: &str,
        read: impl FnOnce(Domain) -> Result<T, Error>,
    ) -> Result<Option<T>, Fault> {
        let found = |connect: &Connect| connect.lookup_domain_by_name(name).and_then(read);
        self.ask("looking the domain up", |connect| unless_missing(found(connect), ErrorNumber::NoDomain))
    }

    /// The active domain of this name, or `None` if libvirt has none.
    pub(super) fn active(&self, name: &str) -> Result<Option<Active>, Fault> {
        let found = self.look_up(name, |domain| {
            // libvirt gives an id to active domains only.
            let (Some((state, paused)), Some(_)) = (native::current_state(&domain)?, domain.id()) else {
                return Ok(None);
            };
            Ok(Some(Active { uuid: domain.uuid_string()?, domain, state, paused }))
        });
        Ok(found?.flatten())
    }

    /// Like `active`, but fails if the domain is not running.
    pub(super) fn require_running(&self, name: &str) -> Result<Active, Fault> {
        self.require_running_with(name, "")
    }

    /// Like `require_running`, and appends `consequence` to the error message.
    pub(super) fn require_running_with(&self, name: &str, consequence: &str) -> Result<Active, Fault> {
        self.active(name)?.ok_or_else(|| failed(format!("{name} does not run here{consequence}")))
    }

    pub(super) fn fault(&self, error: &Error) -> Fault {
        self.context.fault(&self.connection, error)
    }
}

/// An active domain in libvirt.
pub(super) struct Active {
    pub(super) domain: Domain,
    pub(super) uuid: String,
    pub(super) state: DomainState,
    /// libvirt's reason, if the guest is paused.
    pub(super) paused: Option<&'static str>,
}
