//! Which resources a change of the configuration stops and starts.

use super::findings::cluster_of;
use crate::shared::console::plain;
use belay_proto::tree::{Resource, Tree};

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
    let (restarts, starts) = differing(new, old).partition(|id| old.position(id).is_some());
    let stops: Vec<&str> = differing(old, new).filter(|id| new.position(id).is_none()).collect();
    let parts = [("stops", stops), ("restarts", restarts), ("starts", starts)];
    let parts = parts.iter().filter(|(_, ids)| !ids.is_empty());
    parts.map(|(verb, ids)| format!("{verb} {}", ids.join(", "))).collect::<Vec<_>>().join("; ")
}

/// The resources of `tree` that `other` does not have in the same way, or not inside the same resources.
fn differing<'a>(tree: &'a Tree, other: &'a Tree) -> impl Iterator<Item = &'a str> {
    let what = |resource: &'a Resource| (&resource.id, &resource.kind);
    tree.resources.iter().enumerate().filter_map(move |(at, resource)| {
        let is_same = |there| other.path_up(there).map(what).eq(tree.path_up(at).map(what));
        (!other.position(&resource.id).is_some_and(is_same)).then_some(resource.id.as_str())
    })
}
