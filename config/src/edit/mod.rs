//! Edits a `cluster.conf` while preserving the rest of its text: comments, layout and quotes.
//!
//! An edit is not validated beyond its XML syntax. The caller must pass the new text to the reader, which checks it
//! like any other file.

mod layout;
mod repeat;

use crate::limits::parse_xml;
use crate::model::{Device, FenceDevice, Method, Node};
use crate::reader::xml::{self, Xml};
use crate::suggest;
use belay_proto::ServiceName;
pub use layout::Element;
use layout::Layout;
pub(crate) use layout::replaced;
pub use repeat::{Repeated, repeated};

/// The element whose attribute changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `cluster` itself.
    Cluster,
    /// `rm/vm` of this name.
    Vm(String),
    /// `rm/service` of this name, or the definition that its `ref` names.
    Service(String),
    /// `clusternodes/clusternode` of this name.
    Node(String),
    /// `fencedevices/fencedevice` of this name.
    FenceDevice(String),
    /// `rm/failoverdomains/failoverdomain` of this name.
    Domain(String),
    /// The placement rule of this name.
    Rule(String),
    /// `cman`, created if missing.
    Cman,
    /// `totem`, created if missing.
    Totem,
    /// `qdevice`, created if missing.
    Qdevice,
    /// `witness`, created if missing.
    Witness,
    /// `rm/placement`, created if missing.
    Placement,
    /// `fence_daemon`, created if missing.
    FenceDaemon,
    /// `notifications`, created if missing.
    Notifications,
}

/// Attributes with their values.
pub type Attributes = Vec<(String, String)>;

/// A change of a configuration.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Sets `config_version`.
    Version(u64),
    /// Sets an attribute, or removes it without a value.
    Set {
        /// The element.
        subject: Subject,
        /// The attribute's name.
        attribute: String,
        /// The new value.
        value: Option<String>,
    },
    /// Adds a VM of this name.
    AddVm(String, Attributes),
    /// Removes a VM.
    RemoveVm(String),
    /// Gives a VM another name, also in `depend` and in placement rules.
    RenameVm(ServiceName, ServiceName),
    /// Adds a service of this name with its resources.
    AddService(String, Attributes, Vec<Element>),
    /// Removes a service. Definitions in `<resources>` stay.
    RemoveService(String),
    /// Adds a node with its fence methods.
    AddNode(Node),
    /// Removes a node, and its entries in failover domains.
    RemoveNode(String),
    /// Sets the address of this node on the second corosync link, replacing any that it has.
    AddAltname(String, String),
    /// Adds a fence method to the node of this name, after its others.
    AddMethod(String, Method),
    /// Adds a device to the `<unfence>` of the node of this name.
    AddUnfence(String, Device),
    /// Removes a fence method from the node of this name.
    RemoveMethod(String, String),
    /// Adds a fence device.
    AddFenceDevice(FenceDevice),
    /// Removes a fence device, and each fence method that uses it. A method that lacks one of its devices could succeed
    /// while the host is still on.
    RemoveFenceDevice(String),
    /// Adds a failover domain of this name without nodes.
    AddDomain(String, Attributes),
    /// Removes a failover domain, and the references to it from VMs and services.
    RemoveDomain(String),
    /// Adds a node to the failover domain of this name, with its priority in an ordered domain.
    AddDomainNode(String, String, Option<u8>),
    /// Removes a node from the failover domain of this name.
    RemoveDomainNode(String, String),
    /// Adds a placement rule of this name.
    AddRule {
        /// Whether the VMs are to share a host (`affinity`) or not (`anti-affinity`).
        together: bool,
        /// The rule's name.
        name: String,
        /// The other attributes.
        attributes: Attributes,
    },
    /// Removes the placement rule of this name.
    RemoveRule(String),
}

/// Why a configuration cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// The text is not XML.
    #[error("the configuration is not XML: {0}")]
    Syntax(String),
    /// The element to change does not exist.
    #[error("there is no {kind} '{name}'{}", name_hint(.near, .names))]
    Missing {
        /// What it is: `VM`, `node`.
        kind: &'static str,
        /// Its name.
        name: String,
        /// The most similar name in the file.
        near: Option<String>,
        /// The names in the file.
        names: Vec<String>,
    },
    /// The element to add exists.
    #[error("there is a {kind} '{name}' already")]
    Exists {
        /// What it is.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// XML does not allow the attribute's name.
    #[error("'{0}' is not a valid attribute name")]
    Attribute(String),
    /// The value has a character that XML does not allow, even escaped.
    #[error("the value of {0} has a control character, which XML does not allow: remove it")]
    Value(String),
}

/// The hint at the end of a "there is no …" message: a similar name, or the names that exist.
fn name_hint(near: &Option<String>, names: &[String]) -> String {
    const LISTED: usize = 5;
    match (near, names) {
        (Some(near), _) => format!("; did you mean '{near}'?"),
        (None, []) => "; the configuration has none".to_owned(),
        (None, names) => {
            let more = if names.len() > LISTED { " …" } else { "" };
            format!("; there is: {}{more}", names.iter().take(LISTED).cloned().collect::<Vec<_>>().join(" "))
        }
    }
}

/// Returns the text with all changes, made one after the other.
///
/// # Errors
///
/// If one of the changes is not possible. The error says why.
pub fn apply(text: &str, edits: &[Edit]) -> Result<String, EditError> {
    edits.iter().try_fold(text.to_owned(), |text, edit| {
        let document = parse_xml(&text).map_err(|error| EditError::Syntax(error.to_string()))?;
        let root = document.root_element();
        let mut change = Change { root, layout: Layout::new(&text, root) };
        change.make(edit)?;
        Ok(change.layout.finish())
    })
}

/// Named elements of one kind.
#[derive(Clone, Copy)]
struct Kind {
    called: &'static str,
    /// The ancestors of the element, from the parent in which it is searched.
    path: &'static [&'static str],
    element: &'static str,
}

const VM: Kind = Kind { called: "VM", path: &["rm"], element: "vm" };
const SERVICE: Kind = Kind { called: "service", path: &["rm"], element: "service" };
const SERVICE_DEFINITION: Kind = Kind { path: &["rm", "resources"], ..SERVICE };
const NODE: Kind = Kind { called: "node", path: &["clusternodes"], element: "clusternode" };
const METHOD: Kind = Kind { called: "fence method", path: &["fence"], element: "method" };
const UNFENCE: Kind = Kind { called: "device", path: &["unfence"], element: "device" };
const FENCE_DEVICE: Kind = Kind { called: "fence device", path: &["fencedevices"], element: "fencedevice" };
const DOMAIN: Kind = Kind { called: "failover domain", path: &["rm", "failoverdomains"], element: "failoverdomain" };
const PLACEMENT: Kind = Kind { called: "placement", path: &["rm"], element: "placement" };
const AFFINITY: Kind = Kind { called: "rule", path: &["rm", "placement"], element: "affinity" };
const ANTI_AFFINITY: Kind = Kind { element: "anti-affinity", ..AFFINITY };
const CMAN: Kind = Kind { called: "cman", path: &[], element: "cman" };
const TOTEM: Kind = Kind { called: "totem", path: &[], element: "totem" };
const WITNESS: Kind = Kind { called: "witness", path: &[], element: "witness" };
const QDEVICE: Kind = Kind { called: "qdevice", path: &[], element: "qdevice" };
const ALTNAME: Kind = Kind { called: "altname", path: &[], element: "altname" };
const FENCE_DAEMON: Kind = Kind { called: "fence daemon", path: &[], element: "fence_daemon" };
const NOTIFICATIONS: Kind = Kind { called: "notifications", path: &[], element: "notifications" };
const DOMAIN_NODE: Kind = Kind { called: "failover domain member", path: &[], element: "failoverdomainnode" };

impl Kind {
    /// The elements of this kind at the path where the reader looks for them. Those elsewhere in the file are ignored.
    fn all<'a>(self, parent: Xml<'a>) -> Vec<Xml<'a>> {
        let steps = self.path.iter().chain([&self.element]);
        steps.fold(vec![parent], |parents, step| {
            parents.iter().flat_map(|parent| xml::children(*parent, step)).collect()
        })
    }

    /// A service may have `ref` instead of a name.
    fn name<'a>(self, element: Xml<'a>) -> Option<&'a str> {
        let reference = element.attribute("ref").filter(|name| self.element == SERVICE.element && !name.is_empty());
        reference.or_else(|| element.attribute("name"))
    }

    /// Finds an element by name, ignoring case. An exact match takes precedence, because two VMs may differ only in
    /// case.
    fn find<'a>(self, parent: Xml<'a>, name: &str) -> Result<Xml<'a>, EditError> {
        self.among(&self.all(parent), name)
    }

    fn among<'a>(self, all: &[Xml<'a>], name: &str) -> Result<Xml<'a>, EditError> {
        let called =
            |same: fn(&str, &str) -> bool| all.iter().find(|node| self.name(**node).is_some_and(|own| same(own, name)));
        called(|own, name| own == name).or_else(|| called(str::eq_ignore_ascii_case)).copied().ok_or_else(|| {
            let names: Vec<String> = all.iter().filter_map(|node| self.name(*node)).map(str::to_owned).collect();
            let near = suggest::nearest(name, names.iter().map(String::as_str)).map(str::to_owned);
            EditError::Missing { kind: self.called, name: name.to_owned(), near, names }
        })
    }
}

/// The placement rule of this name, of either kind.
fn rule<'a>(root: Xml<'a>, name: &str) -> Result<Xml<'a>, EditError> {
    AFFINITY.among(&[AFFINITY.all(root), ANTI_AFFINITY.all(root)].concat(), name)
}

/// One change of a text.
struct Change<'a> {
    root: Xml<'a>,
    layout: Layout<'a>,
}

impl<'a> Change<'a> {
    fn make(&mut self, edit: &Edit) -> Result<(), EditError> {
        let root = self.root;
        match edit {
            Edit::Version(version) => self.set(&Subject::Cluster, "config_version", Some(&version.to_string())),
            Edit::Set { subject, attribute, value } => self.set(subject, attribute, value.as_deref()),
            Edit::AddVm(name, attributes) => self.add(root, VM, name, attributes.clone(), Vec::new()),
            Edit::RemoveVm(name) => self.remove(VM.find(root, name)?),
            Edit::RenameVm(old, new) => self.rename_vm(old, new),
            Edit::AddService(name, attributes, resources) => {
                self.add(root, SERVICE, name, attributes.clone(), resources.clone())
            }
            Edit::RemoveService(name) => self.remove(SERVICE.find(root, name)?),
            Edit::AddNode(node) => self.add_node(node),
            Edit::RemoveNode(name) => {
                let node = NODE.find(root, name)?;
                let name = node.attribute("name");
                let domains = DOMAIN.all(root).into_iter().flat_map(|domain| DOMAIN_NODE.all(domain));
                domains.filter(|member| member.attribute("name") == name).for_each(|member| self.layout.remove(member));
                self.remove(node)
            }
            Edit::AddAltname(node, name) => self.set_altname(NODE.find(root, node)?, name),
            Edit::AddMethod(node, method) => {
                self.add(NODE.find(root, node)?, METHOD, &method.name, Vec::new(), devices(&method.devices))
            }
            Edit::AddUnfence(node, used) => {
                self.add(NODE.find(root, node)?, UNFENCE, &used.fence_device, used.arguments.clone(), Vec::new())
            }
            Edit::RemoveMethod(node, method) => self.remove(METHOD.find(NODE.find(root, node)?, method)?),
            Edit::AddFenceDevice(device) => {
                let agent = [("agent".to_owned(), device.agent.clone())];
                let attributes = agent.into_iter().chain(device.arguments.iter().cloned()).collect();
                self.add(root, FENCE_DEVICE, &device.name, attributes, Vec::new())
            }
            Edit::RemoveFenceDevice(name) => {
                let device = FENCE_DEVICE.find(root, name)?;
                let name = device.attribute("name");
                let methods = NODE.all(root).into_iter().flat_map(|node| METHOD.all(node));
                methods
                    .filter(|method| xml::children(*method, "device").any(|device| device.attribute("name") == name))
                    .for_each(|method| self.layout.remove(method));
                let unfence = NODE.all(root).into_iter().flat_map(|node| UNFENCE.all(node));
                unfence.filter(|device| device.attribute("name") == name).for_each(|device| self.layout.remove(device));
                self.remove(device)
            }
            Edit::AddDomain(name, attributes) => self.add(root, DOMAIN, name, attributes.clone(), Vec::new()),
            Edit::RemoveDomain(name) => self.remove_domain(name),
            Edit::AddDomainNode(domain, node, priority) => {
                let node = NODE.find(root, node)?.attribute("name").unwrap_or_default();
                let priority = priority.map(|priority| ("priority".to_owned(), priority.to_string()));
                self.add(DOMAIN.find(root, domain)?, DOMAIN_NODE, node, priority.into_iter().collect(), Vec::new())
            }
            Edit::RemoveDomainNode(domain, node) => self.remove(DOMAIN_NODE.find(DOMAIN.find(root, domain)?, node)?),
            Edit::AddRule { together, name, attributes } => {
                let (kind, other) = if *together { (AFFINITY, ANTI_AFFINITY) } else { (ANTI_AFFINITY, AFFINITY) };
                if other.find(root, name).is_ok() {
                    return Err(EditError::Exists { kind: kind.called, name: name.clone() });
                }
                self.add(root, kind, name, attributes.clone(), Vec::new())
            }
            Edit::RemoveRule(name) => self.remove(rule(root, name)?),
        }
    }

    fn set(&mut self, subject: &Subject, attribute: &str, value: Option<&str>) -> Result<(), EditError> {
        let root = self.root;
        check(attribute, value.unwrap_or_default())?;
        let only = |kind: Kind| kind.all(root).first().copied().ok_or(kind);
        let present = match subject {
            Subject::Cluster => Ok(root),
            Subject::Vm(name) => Ok(VM.find(root, name)?),
            Subject::Service(name) => Ok(match SERVICE.find(root, name)? {
                service if service.attribute("ref").is_none_or(str::is_empty) => service,
                _ => SERVICE_DEFINITION.find(root, name)?,
            }),
            Subject::Node(name) => Ok(NODE.find(root, name)?),
            Subject::FenceDevice(name) => Ok(FENCE_DEVICE.find(root, name)?),
            Subject::Domain(name) => Ok(DOMAIN.find(root, name)?),
            Subject::Rule(name) => Ok(rule(root, name)?),
            Subject::Cman => only(CMAN),
            Subject::Totem => only(TOTEM),
            Subject::Qdevice => only(QDEVICE),
            Subject::Witness => only(WITNESS),
            Subject::Placement => only(PLACEMENT),
            Subject::FenceDaemon => only(FENCE_DAEMON),
            Subject::Notifications => only(NOTIFICATIONS),
        };
        match (present, value) {
            (Ok(element), _) => self.layout.set(element, attribute, value),
            (Err(missing), Some(value)) => {
                let attributes = vec![(attribute.to_owned(), value.to_owned())];
                let element = Element { name: missing.element, attributes, ..Element::default() };
                self.layout.add(root, missing.path, element);
            }
            (Err(_), None) => {}
        }
        Ok(())
    }

    fn set_altname(&mut self, node: Xml<'a>, name: &str) -> Result<(), EditError> {
        match ALTNAME.all(node).first() {
            Some(present) => check("name", name).map(|()| self.layout.set(*present, "name", Some(name))),
            None => self.add(node, ALTNAME, name, Vec::new(), Vec::new()),
        }
    }

    fn remove(&mut self, element: Xml<'a>) -> Result<(), EditError> {
        self.layout.remove(element);
        Ok(())
    }

    fn rename_vm(&mut self, old: &ServiceName, new: &ServiceName) -> Result<(), EditError> {
        let root = self.root;
        if VM.all(root).iter().any(|other| VM.name(*other) == Some(new.name())) {
            return Err(EditError::Exists { kind: VM.called, name: new.name().to_owned() });
        }
        self.set(&Subject::Vm(old.name().to_owned()), "name", Some(new.name()))?;
        let is_old = |name: &str| name == old.as_str() || name == old.plain();
        for user in [VM, SERVICE, SERVICE_DEFINITION].into_iter().flat_map(|kind| kind.all(root)) {
            if user.attribute("depend").is_some_and(|name| is_old(name.trim())) {
                self.layout.set(user, "depend", Some(new.as_str()));
            }
        }
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        for rule in [AFFINITY, ANTI_AFFINITY].into_iter().flat_map(|kind| kind.all(root)) {
            let list = rule.attribute("vms").unwrap_or_default();
            let renamed = list.split_inclusive(is_separator).map(|part| match part.trim_end_matches(is_separator) {
                name if is_old(name) || is_old(&format!("vm:{name}")) => part.replacen(name, &listed(new.name()), 1),
                _ => part.to_owned(),
            });
            let renamed: String = renamed.collect();
            if renamed != list {
                self.layout.set(rule, "vms", Some(&renamed));
            }
        }
        Ok(())
    }

    fn remove_domain(&mut self, name: &str) -> Result<(), EditError> {
        let domain = DOMAIN.find(self.root, name)?;
        let is_its = |user: &Xml<'_>| user.attribute("domain").is_some_and(|own| own.trim().eq_ignore_ascii_case(name));
        let users = [VM, SERVICE, SERVICE_DEFINITION].into_iter().flat_map(|kind| kind.all(self.root));
        users.filter(is_its).for_each(|user| self.layout.set(user, "domain", None));
        self.remove(domain)
    }

    fn add(
        &mut self,
        parent: Xml<'a>,
        kind: Kind,
        name: &str,
        mut attributes: Attributes,
        children: Vec<Element>,
    ) -> Result<(), EditError> {
        if kind.all(parent).iter().any(|other| kind.name(*other) == Some(name)) {
            return Err(EditError::Exists { kind: kind.called, name: name.to_owned() });
        }
        attributes.insert(0, ("name".to_owned(), name.to_owned()));
        let element = Element { name: kind.element, attributes, children };
        element.check()?;
        self.layout.add(parent, kind.path, element);
        Ok(())
    }

    fn add_node(&mut self, node: &Node) -> Result<(), EditError> {
        let votes = (node.votes != Node::default().votes).then_some(u64::from(node.votes));
        let numbers = [
            ("nodeid", Some(u64::from(node.id.0))),
            ("votes", votes),
            ("memory", node.memory_mib),
            ("cpus", node.cpus.map(u64::from)),
        ];
        let attributes = numbers.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())));
        let method = |method: &Method| Element {
            name: "method",
            attributes: vec![("name".to_owned(), method.name.clone())],
            children: devices(&method.devices),
        };
        let methods: Vec<Element> = node.methods.iter().map(method).collect();
        let fence = (!methods.is_empty()).then(|| Element { name: "fence", children: methods, ..Element::default() });
        let unfence_devices = devices(&node.unfence);
        let unfence = (!unfence_devices.is_empty()).then(|| Element {
            name: "unfence",
            children: unfence_devices,
            ..Element::default()
        });
        self.add(self.root, NODE, &node.name, attributes.collect(), fence.into_iter().chain(unfence).collect())
    }
}

/// The `device` elements of a fence method or of `<unfence>`.
fn devices(devices: &[Device]) -> Vec<Element> {
    let devices = devices.iter().map(|device| {
        let name = [("name".to_owned(), device.fence_device.clone())];
        let attributes = name.into_iter().chain(device.arguments.iter().cloned()).collect();
        Element { name: "device", attributes, ..Element::default() }
    });
    devices.collect()
}

/// Checks that the attribute's name and value are valid in XML.
fn check(attribute: &str, value: &str) -> Result<(), EditError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if !attribute.chars().all(plain) || !attribute.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return Err(EditError::Attribute(attribute.to_owned()));
    }
    let forbidden = |c: char| c.is_ascii_control() && !"\t\n\r\x7f".contains(c) || matches!(c, '\u{fffe}' | '\u{ffff}');
    if value.contains(forbidden) {
        return Err(EditError::Value(attribute.to_owned()));
    }
    Ok(())
}

/// Escapes a value. Line breaks and tabs become character references, because XML reads plain ones as spaces.
#[must_use]
pub fn escaped(value: &str) -> String {
    let escapes = [
        ('&', "&amp;"),
        ('<', "&lt;"),
        ('"', "&quot;"),
        ('\'', "&apos;"),
        ('\t', "&#9;"),
        ('\n', "&#10;"),
        ('\r', "&#13;"),
    ];
    escapes.iter().fold(value.to_owned(), |text, (letter, escape)| text.replace(*letter, escape))
}

/// A VM's name as it must be written in the list of a placement rule. Spaces and commas separate the names there, so a
/// name that contains them is escaped.
#[must_use]
pub fn listed(vm: &str) -> String {
    if !vm.contains(|c: char| c == ',' || c.is_whitespace()) {
        return vm.to_owned();
    }
    let name = ServiceName::vm(vm.strip_prefix("vm:").unwrap_or(vm)).ok();
    let plain = name.and_then(|name| Some(name.plain().split_once(':')?.1.to_owned()));
    plain.unwrap_or_else(|| vm.to_owned())
}
