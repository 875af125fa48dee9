//! A service's resources with their places in the file.

use crate::reader::xml::Xml;
use belay_proto::tree::Tree;

/// A tree, and the element of each of its resources.
#[derive(Default)]
pub(super) struct Placed<'a> {
    pub(super) tree: Tree,
    pub(super) elements: Vec<Xml<'a>>,
}
