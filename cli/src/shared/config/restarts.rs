//! Which resources a change of the configuration stops and starts.

use super::findings::cluster_of;
use crate::shared::console::plain;
use belay_proto::tree::Tree;

/// A section for the services that both texts have. Empty if no resource changes, or if a text has errors.
pub(crate) fn between(old: &str, new: &str) -> String {
    let (Ok(old), Ok(new)) = (cluster_of(old), cluster_of(new)) else { return String::new() };
    let lines = new.trees().filter_map(|(name, new)| {
        let old = old.services.get(name)?.kind.tree()?;
        // A service with a flaw does not start, and its list is not complete.
        let changes = (old.flaw.is_none() && new.flaw.is_none()).then(|| changes(old, new))?;
        (!changes.is_empty()).then(|| format!("  {name} {changes}\n"))
    });
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { plain(&format!("\nResources, if their service runs\n{lines}")) }
}

fn changes(old: &Tree, new: &Tree) -> String {
    let changes = old.changes_to(new);
    let (restarts, starts) = ids(new).filter(|id| changes.contains(*id)).partition(|id| old.position(id).is_some());
    let stops: Vec<&str> = ids(old).filter(|id| new.position(id).is_none()).collect();
    let parts = [("stops", stops), ("restarts", restarts), ("starts", starts)];
    let parts = parts.iter().filter(|(_, ids)| !ids.is_empty());
    parts.map(|(verb, ids)| format!("{verb} {}", ids.join(", "))).collect::<Vec<_>>().join("; ")
}

fn ids(tree: &Tree) -> impl Iterator<Item = &str> {
    tree.resources.iter().map(|resource| resource.id.as_str())
}
