//! Size limits for requests and for changes of the configuration.

use belay_config::MAX_BYTES;
use belay_proto::DefinitionText;
use belay_proto::entry::{ClusterRequest, Request};

/// If a request is too large, the reason and what to do.
#[must_use]
pub fn too_large(request: &Request) -> Option<String> {
    let above = |what: &str, bytes: usize, limit: usize, advice: &str| {
        (bytes > limit).then(|| format!("{what} {bytes} bytes, and {limit} are allowed: {advice}"))
    };
    match request {
        Request::Cluster(ClusterRequest::Configure { text, definitions, .. }) => {
            let added = definitions.iter().map(|(vm, text)| vm.as_str().len() + text.len()).sum();
            above("cluster.conf has", text.len(), MAX_BYTES, "shorten it, for example its comments")
                .or_else(|| above("the new definitions have", added, MAX_BYTES, "add fewer VMs at a time"))
        }
        Request::Cluster(ClusterRequest::Restore { text, .. }) => {
            above("cluster.conf has", text.len(), MAX_BYTES, "shorten it, for example its comments")
        }
        Request::Cluster(ClusterRequest::PrepareRestore { services, .. }) => {
            let bytes = services.iter().map(|(name, saved)| name.as_str().len() + saved.bytes()).sum();
            above("this part of the backup has", bytes, MAX_BYTES, "send fewer services at a time")
        }
        Request::Cluster(ClusterRequest::Define { text, .. }) => {
            above("the definition has", text.len(), DefinitionText::MAX_BYTES, "shorten it")
        }
        _ => None,
    }
}
