//! The one model of a domain's disks: each disk with the list of its images.
//!
//! [`Drive`](super::Drive), [`Layer`](super::Layer) and [`DiskImages`](super::DiskImages) are views of it, for the
//! probes, the claims and the checks.

use super::{Disk, Image, attribute_of, child, children, disk};
use crate::edit::replaced;
use crate::limits::parse_xml;
use roxmltree::Node;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A `<disk>`, with all images that the definition names for it.
pub(super) struct Chain<'a, 'i> {
    pub(super) node: Node<'a, 'i>,
    pub(super) disk: Disk,
    /// From the top down, each followed by its data file if it has one.
    pub(super) images: Vec<Link<'a, 'i>>,
}

/// One image of a disk.
#[derive(Clone, Copy)]
pub(super) struct Link<'a, 'i> {
    /// The `<disk>` itself, a `<backingStore>` or a `<dataStore>`.
    pub(super) node: Node<'a, 'i>,
    /// Whether the guest's writes go to this image. Backing images are only read.
    pub(super) is_top: bool,
    /// Whether it is the separate file in which a qcow2 image keeps its data.
    pub(super) is_data_file: bool,
    /// libvirt takes `raw` if the definition says nothing.
    pub(super) format: &'a str,
}

impl<'a, 'i> Chain<'a, 'i> {
    /// The disks of a `<domain>`.
    pub(super) fn all(domain: Node<'a, 'i>) -> impl Iterator<Item = Self> {
        child(domain, "devices").into_iter().flat_map(|devices| children(devices, "disk")).map(Self::read)
    }

    fn read(top: Node<'a, 'i>) -> Self {
        let mut images = Vec::new();
        for node in std::iter::successors(Some(top), |node| child(*node, "backingStore")) {
            // An empty drive has no source, and neither has the `<backingStore/>` that ends a chain.
            let Some(source) = child(node, "source") else { break };
            images.push(Link::new(node, node == top, false));
            images.extend(child(source, "dataStore").map(|data| Link::new(data, node == top, true)));
        }
        Self { node: top, disk: disk(top), images }
    }

    /// Whether its medium can be taken out.
    pub(super) fn is_removable(&self) -> bool {
        matches!(self.node.attribute("device"), Some("cdrom" | "floppy"))
    }

    /// The top image and the backing images, without data files.
    pub(super) fn layers(&self) -> impl Iterator<Item = Link<'a, 'i>> {
        self.images.iter().copied().filter(|image| !image.is_data_file)
    }

    /// The parts of the XML to delete, so that the chain has no image that the headers contradict.
    fn contradicted(&self, backing_of: &impl Fn(&Image) -> Backing) -> Vec<Range<usize>> {
        let (mut cuts, mut layers) = (Vec::new(), self.layers().peekable());
        let (Some(mut above), Some(_)) = (layers.next(), layers.peek()) else { return cuts };
        while let Some(rest) = child(above.node, "backingStore") {
            let next = match above.local().map_or(Backing::Unknown, |image| backing_of(&image)) {
                Backing::Unknown => break,
                Backing::Nothing if layers.peek().is_none() => break,
                Backing::Nothing => None,
                Backing::Network => layers.find(|layer| layer.local().is_none()),
                Backing::Local { path, format } => layers.find(|layer| layer.format == format && layer.is_at(&path)),
            };
            let Some(next) = next else {
                cuts.push(rest.range());
                break;
            };
            // The images in between have been merged into others.
            let (outer, inner) = (rest.range(), next.node.range());
            cuts.extend([outer.start..inner.start, inner.end..outer.end].into_iter().filter(|cut| !cut.is_empty()));
            above = next;
        }
        cuts
    }
}

impl<'a, 'i> Link<'a, 'i> {
    fn new(node: Node<'a, 'i>, is_top: bool, is_data_file: bool) -> Self {
        // A disk has its format in `<driver>`, and the images below it in `<format>`.
        let format = attribute_of(node, "driver", "type").or(attribute_of(node, "format", "type"));
        Self { node, is_top, is_data_file, format: format.unwrap_or("raw") }
    }

    /// The image, if the definition has a path for it.
    pub(super) fn local(&self) -> Option<Image> {
        let path = ["file", "dev", "dir"].into_iter().find_map(|key| attribute_of(self.node, "source", key))?;
        Some(Image { path: path.to_owned(), format: self.format.to_owned() })
    }

    /// Whether it is the image with this path. Only libvirt knows the path of a volume, which ends with the volume's name
    /// unless it is a device.
    fn is_at(&self, path: &Path) -> bool {
        match attribute_of(self.node, "source", "volume") {
            Some(volume) => path.ends_with(volume) || path.starts_with("/dev"),
            None => self.local().is_some_and(|image| Path::new(&image.path) == path),
        }
    }

    /// Whether it may have a backing image that only its own header names.
    pub(super) fn is_open_ended(&self) -> bool {
        self.format != "raw" && child(self.node, "backingStore").is_none()
    }
}

/// What the header of an image says about its backing image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backing {
    /// The header cannot be read, lacks the format, or names an image that has been moved. libvirt then needs the
    /// definition.
    Unknown,
    /// There is none.
    Nothing,
    /// It is a file or a device.
    Local {
        /// Its absolute path.
        path: PathBuf,
        /// Its format.
        format: String,
    },
    /// It is on a server.
    Network,
}

/// The definition without the backing images that the image headers contradict. `None` if nothing changes.
///
/// libvirt writes the chain into the XML at each snapshot. After a block job that the definition has missed, that chain
/// is stale, and a start with it would corrupt the images. The rest of the chain stays, because only the definition has
/// the secret of an encrypted image, or the login for a server. libvirt probes whatever follows the last image.
///
/// A disk with only an empty `<backingStore/>` is left alone, because that tells libvirt not to trust the header.
#[must_use]
pub fn with_confirmed_chains(text: &str, backing_of: impl Fn(&Image) -> Backing) -> Option<String> {
    let document = parse_xml(text).ok()?;
    let cuts = Chain::all(document.root_element()).flat_map(|chain| chain.contradicted(&backing_of));
    let cuts: Vec<_> = cuts.map(|cut| (cut, "")).collect();
    (!cuts.is_empty()).then(|| replaced(text, cuts))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk on `/a`, which is based on the images with these names. `.` ends the chain.
    fn domain(below: &str) -> String {
        let chain = below.chars().rev().fold(String::new(), |inner, name| match name {
            '.' => "<backingStore/>".to_owned(),
            _ => format!(
                "<backingStore><format type='qcow2'/><source file='/{name}'><encryption/></source>{inner}</backingStore>"
            ),
        });
        format!("<domain><devices><disk><driver type='qcow2'/><source file='/a'/>{chain}</disk></devices></domain>")
    }

    #[test]
    fn only_the_images_that_the_headers_contradict_are_dropped() {
        // In the headers, each image is based on the next one. `?` follows an image that cannot be read.
        for (named, headers, kept) in [
            ("bc.", "abc", "bc."),
            ("bc.", "ac", "c."),
            ("bcd", "abd", "bd"),
            ("bcd.", "ac", "c"),
            ("bc.", "ab", "b"),
            ("bc.", "a", ""),
            ("bc.", "ax", ""),
            ("b.", "abc", "b"),
            ("bc.", "ab?", "bc."),
            (".", "ab", "."),
        ] {
            let backing_of = |image: &Image| match headers.split_once(&image.path[1..]).unwrap().1.chars().next() {
                None => Backing::Nothing,
                Some('?') => Backing::Unknown,
                Some(next) => Backing::Local { path: format!("/./{next}").into(), format: "qcow2".to_owned() },
            };
            let expected = (kept != named).then(|| domain(kept));
            assert_eq!(with_confirmed_chains(&domain(named), backing_of), expected, "{named} with {headers}");
        }
    }

    #[test]
    fn a_volume_is_known_by_its_name() {
        let xml = domain("b").replace("file='/b'", "pool='vms' volume='b'");
        let based_on = |path: &str| {
            with_confirmed_chains(&xml, |_| Backing::Local { path: path.into(), format: "qcow2".to_owned() })
        };
        assert_eq!([based_on("/pool/b"), based_on("/pool/c")], [None, Some(domain(""))]);
    }

    #[test]
    fn all_views_know_a_data_file() {
        use crate::definition::{Drive, Layer, Needs};
        let data = "<source file='/a'><dataStore type='file'><source file='/data'/></dataStore></source>";
        let xml = domain("").replace("<source file='/a'/>", data);
        assert!(Drive::all(&xml)[1].writable);
        let claimed = &Layer::of_exclusive_disks(&xml)[1];
        assert!(claimed.writes && claimed.source.name == "/data");
        assert_eq!(Needs::read(&xml).unwrap().files[0].path, "/data");
    }
}
