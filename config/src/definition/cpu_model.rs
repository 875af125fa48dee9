//! Converts between libvirt's descriptions of a CPU and [`Cpu`], and gives a definition another CPU model.

use super::{child, children, text};
use crate::edit::{escaped, replaced};
use crate::limits::parse_xml;
use belay_proto::cpu::Cpu;
use roxmltree::Node;
use std::collections::BTreeSet;

/// The start tag of a baseline. With libvirt's default check, a VM would start nowhere once an update of QEMU or of the
/// microcode has removed one of its features. With no check, the guest boots with the remaining ones, and libvirt still
/// compares those before a migration.
const BASELINE_TAG: &str = "<cpu mode='custom' match='exact' check='none'>";

/// The `<cpu>` that a guest with `host-model` gets, from libvirt's domain capabilities. It lists only the differences
/// from its model. `None` if the hypervisor cannot tell.
#[must_use]
pub fn host_model(capabilities: &str) -> Option<String> {
    let document = parse_xml(capabilities).ok()?;
    let mut modes = children(child(document.root_element(), "cpu")?, "mode");
    let mode = modes.find(|mode| mode.attribute("name") == Some("host-model") && child(*mode, "model").is_some())?;
    Some(format!("<cpu>{}</cpu>", source_of(capabilities, mode.children()).concat()))
}

/// Reads a `<cpu>` in which libvirt has listed all features.
#[must_use]
pub fn cpu_with_features(expanded: &str) -> Option<Cpu> {
    let document = parse_xml(expanded).ok()?;
    let cpu = document.root_element();
    let features = children(cpu, "feature").filter(|it| it.attribute("policy") == Some("require"));
    let vendor = child(cpu, "vendor").map(text);
    Some(Cpu::new(&text(child(cpu, "model")?), vendor.as_deref(), features.filter_map(|it| it.attribute("name"))))
}

/// A `<cpu>` with this model for a host, from which libvirt can compute a baseline.
///
/// It mentions only the `known` features, because that libvirt may be older than the host's. A feature that the host
/// lacks is disabled explicitly, because the model may include it. So is one that the next version of QEMU may lack.
#[must_use]
pub fn cpu_xml(host: &Cpu, model: &str, known: &BTreeSet<&str>) -> String {
    let offered: BTreeSet<&str> = host.features().filter(|feature| !host.depends_on_qemu(feature)).collect();
    let features = known.iter().map(|name| {
        let policy = if offered.contains(name) { "require" } else { "disable" };
        format!("<feature policy=\"{policy}\" name=\"{}\"/>", escaped(name))
    });
    let vendor = host.vendor.iter().map(|vendor| format!("<vendor>{}</vendor>", escaped(vendor)));
    format!("<cpu><model>{}</model>{}</cpu>", escaped(model), vendor.chain(features).collect::<String>())
}

/// The `<cpu>` for a definition, from the baseline that libvirt has computed. `None` if that is not XML.
#[must_use]
pub fn cpu_element(baseline: &str) -> Option<String> {
    let document = parse_xml(baseline).ok()?;
    Some(format!(
        "{BASELINE_TAG}\n  {}\n</cpu>\n",
        source_of(baseline, document.root_element().children()).join("\n  ")
    ))
}

/// Whether the guest gets all CPU features of the host on which it starts.
#[must_use]
pub fn has_cpu_of_host(definition: &str) -> bool {
    let Ok(document) = parse_xml(definition) else { return false };
    let mode = child(document.root_element(), "cpu").and_then(|cpu| cpu.attribute("mode"));
    matches!(mode, Some("host-passthrough" | "host-model" | "maximum"))
}

/// The definition with the model and the features of the `<cpu>` in `model`. `None` if either is not XML.
///
/// The guest keeps its topology and its NUMA nodes, and the features that the definition disables. It loses a cache
/// that is passed through, which libvirt accepts only without a named model.
#[must_use]
pub fn with_cpu_model(definition: &str, model: &str) -> Option<String> {
    let (document, new) = (parse_xml(definition).ok()?, parse_xml(model).ok()?);
    let domain = document.root_element();
    let own = child(domain, "cpu");
    let is_kept = |node: &Node<'_, '_>| match node.tag_name().name() {
        "model" | "vendor" => false,
        "feature" => node.attribute("policy") == Some("disable"),
        "cache" => node.attribute("mode") != Some("passthrough"),
        _ => true,
    };
    let kept: Vec<_> = own.iter().flat_map(Node::children).filter(is_kept).collect();
    let is_new = |node: &Node<'_, '_>| match node.tag_name().name() {
        "model" | "vendor" => true,
        "feature" => kept.iter().all(|own| own.attribute("name") != node.attribute("name")),
        _ => false,
    };
    let parts = [source_of(model, new.root_element().children().filter(is_new)), source_of(definition, kept)].concat();
    let cpu = format!("{BASELINE_TAG}\n    {}\n  </cpu>", parts.join("\n    "));
    Some(match own {
        Some(own) => replaced(definition, [(own.range(), cpu)]),
        None => {
            let after_name = child(domain, "name")?.range().end;
            replaced(definition, [(after_name..after_name, format!("\n  {cpu}"))])
        }
    })
}

/// The text of each of these nodes that is an element.
fn source_of<'a>(xml: &'a str, nodes: impl IntoIterator<Item = Node<'a, 'a>>) -> Vec<&'a str> {
    nodes.into_iter().filter(Node::is_element).filter_map(|node| xml.get(node.range())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASELINE: &str = "<cpu mode='custom'><model>Haswell</model><vendor>Intel</vendor>\
        <feature policy='require' name='vmx'/><feature policy='disable' name='hle'/></cpu>";

    #[test]
    fn a_cpu_has_the_features_that_libvirt_requires() {
        assert_eq!(cpu_with_features(BASELINE), Some(Cpu::new("Haswell", Some("Intel"), ["vmx"])));
        let capabilities =
            |mode| format!("<domainCapabilities><cpu><mode name='maximum'/>{mode}</cpu></domainCapabilities>");
        let model = host_model(&capabilities("<mode name='host-model'> <model>EPYC</model> </mode>"));
        assert_eq!(model.as_deref(), Some("<cpu><model>EPYC</model></cpu>"));
        assert_eq!(host_model(&capabilities("<mode name='host-model' supported='no'/>")), None);
    }

    #[test]
    fn a_host_is_described_by_the_features_that_the_local_libvirt_knows() {
        assert_eq!(
            cpu_xml(&Cpu::new("Icelake-v6", None, ["avx2", "newer"]), "Icelake", &["avx2", "mpx"].into()),
            r#"<cpu><model>Icelake</model><feature policy="require" name="avx2"/><feature policy="disable" name="mpx"/></cpu>"#
        );
    }

    #[test]
    fn a_new_model_keeps_other_settings_and_drops_what_depends_on_the_host() {
        let definition = "<domain><name>a</name><cpu mode='host-passthrough' migratable='on'><maxphysaddr mode='passthrough'/>\
            <cache mode='passthrough'/><feature policy='disable' name='vmx'/></cpu></domain>";
        let changed = with_cpu_model(definition, BASELINE).unwrap();
        assert!(has_cpu_of_host(definition) && !has_cpu_of_host(&changed));
        assert_eq!(
            changed.lines().map(str::trim).collect::<String>(),
            "<domain><name>a</name><cpu mode='custom' match='exact' check='none'><model>Haswell</model><vendor>Intel</vendor>\
             <feature policy='disable' name='hle'/><maxphysaddr mode='passthrough'/><feature policy='disable' name='vmx'/></cpu></domain>"
        );
        assert!(
            with_cpu_model("<domain><name>a</name></domain>", BASELINE).unwrap().contains("<model>Haswell</model>")
        );
    }
}
