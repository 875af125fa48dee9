//! Carries out the daemon's calls, each on its own thread.

mod check;
mod definition;
mod disks;
mod list;
mod migrate;
mod put_back;
mod standstill;
mod start;
mod stop;

use check::Candidate;
pub(crate) use check::Paths;
pub(crate) use list::DomainLister;

use crate::dispatcher::OpenCall;
use crate::domains::Domains;
use crate::link::{CallConnection, Connection, Link};
use crate::native;
use belay_proto::agent::{Answer, CallKind, DomainState, Fault, FaultKind};
use std::sync::Arc;
use virt::connect::Connect;
use virt::domain::Domain;
use virt::error::{Error, ErrorNumber};

/// Carries out calls, with the shared state that they need.
pub(crate) struct CallHandler {
    pub(crate) domains: Arc<Domains>,
    pub(crate) link: Arc<Link>,
    pub(crate) lister: DomainLister,
    /// The reason if this hypervisor cannot migrate domains.
    pub(crate) cannot_migrate: Option<&'static str>,
    /// Whether the hypervisor is the one that systemd starts.
    pub(crate) is_system: bool,
    pub(crate) paths: Paths,
}

impl CallHandler {
    pub(crate) fn carry_out(&self, what: &CallKind, open_call: &Arc<OpenCall>) -> Result<Answer, Fault> {
        match what {
            CallKind::List => list::list(self, open_call),
            CallKind::Start { name, xml, belongings } => {
                start::start(self, open_call, &start::Vm { name, xml, belongings })
            }
            CallKind::Stop { name, grace_ms, destroy } => stop::stop(self, open_call, name, *grace_ms, *destroy),
            CallKind::Resume { name } => standstill::resume(self, open_call, name),
            CallKind::Migrate { name, to, live, tunnelled, tls_name, snapshots } => {
                let (live, tunnelled, snapshots) = (*live, *tunnelled, snapshots.as_ref());
                let target = migrate::Target { to, live, tunnelled, tls_name: tls_name.as_deref(), snapshots };
                migrate::migrate(self, open_call, name, &target)
            }
            CallKind::CancelMigration { name } => migrate::cancel(self, open_call, name),
            CallKind::PutBack { name, carried } => put_back::put_back(self, open_call, name, carried),
            CallKind::Definition { name } => definition::read(self, open_call, name),
            CallKind::Define { name, xml } => definition::define(self, open_call, name, xml),
            CallKind::Undefine { name, lists } => definition::undefine(self, open_call, name, *lists),
            CallKind::Check { name, xml, kept_by_libvirt, disks } => {
                check::check(self, open_call, &Candidate { name, xml, kept_by_libvirt: *kept_by_libvirt, disks })
            }
            CallKind::Validate { name, xml } => check::validate(self, open_call, name, xml),
            CallKind::CheckHost { others, .. } => Ok(check::check_host(self, others)),
        }
    }

    /// Opens the connection of a call.
    fn session<'a>(&'a self, open_call: &'a Arc<OpenCall>) -> Result<Session<'a>, Fault> {
        Ok(Session { handler: self, open_call, connection: self.link.connection_for(open_call)? })
    }

    /// Translates an error of libvirt.
    fn fault(&self, connection: &Connection, error: &Error) -> Fault {
        let message = error.message().to_owned();
        let is = |number| is(error, number);
        // Checks the connection itself: the error may be about a connection to the target of a migration.
        let kind = if !self.link.check(connection) {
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
struct Session<'a> {
    handler: &'a CallHandler,
    open_call: &'a Arc<OpenCall>,
    connection: CallConnection,
}

impl Session<'_> {
    /// Calls libvirt when a slot is free, and translates its error.
    fn ask<T>(&self, doing: &'static str, work: impl FnOnce(&Connect) -> Result<T, Error>) -> Result<T, Fault> {
        self.open_call.in_libvirt(doing, || work(self.connection.connect()))?.map_err(|error| self.fault(&error))
    }

    /// The same for a question about a domain that libvirt may not have.
    fn look_up<T>(&self, name: &str, read: impl FnOnce(Domain) -> Result<T, Error>) -> Result<Option<T>, Fault> {
        let found = |connect: &Connect| connect.lookup_domain_by_name(name).and_then(read);
        self.ask("looking the domain up", |connect| unless_missing(found(connect), ErrorNumber::NoDomain))
    }

    /// The active domain of this name, or `None` if libvirt has none.
    fn active(&self, name: &str) -> Result<Option<Active>, Fault> {
        let found = self.look_up(name, |domain| {
            // libvirt gives an id to active domains only.
            let Some((state, paused)) = native::look(&domain)?.filter(|_| domain.id().is_some()) else {
                return Ok(None);
            };
            Ok(Some(Active { uuid: domain.uuid_string()?, domain, state, paused }))
        });
        Ok(found?.flatten())
    }

    /// The same for a call that fails without it. `so` ends the message.
    fn running(&self, name: &str, so: &str) -> Result<Active, Fault> {
        self.active(name)?.ok_or_else(|| failed(format!("{name} does not run here{so}")))
    }

    fn fault(&self, error: &Error) -> Fault {
        self.handler.fault(&self.connection, error)
    }
}

/// An active domain in libvirt.
struct Active {
    domain: Domain,
    uuid: String,
    state: DomainState,
    /// libvirt's reason if the guest stands still.
    paused: Option<&'static str>,
}

fn failed(message: String) -> Fault {
    Fault { kind: FaultKind::Failed, message }
}

fn is(error: &Error, number: ErrorNumber) -> bool {
    error.code() == number.into()
}

/// Turns libvirt's error about something that does not exist into `None`.
fn unless_missing<T>(found: Result<T, Error>, missing: ErrorNumber) -> Result<Option<T>, Error> {
    found.map(Some).or_else(|error| if is(&error, missing) { Ok(None) } else { Err(error) })
}
