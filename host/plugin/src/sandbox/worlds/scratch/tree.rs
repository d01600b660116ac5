//! The files and directories of the scratch directory.

use std::collections::{BTreeMap, HashMap};

use crate::sandbox::call_error::{HostTrap, LimitKind};
use crate::sandbox::engine::Consumption;

/// The most files and directories at once, including removed ones that are still open.
const ENTRIES: usize = 1024;
const NAME_BYTES: usize = 255;
const PATH_BYTES: usize = 4096;

/// Identifies a file or directory. A number is never used twice in a call.
pub(super) type NodeId = u64;
pub(super) const ROOT: NodeId = 0;

#[derive(Debug)]
pub(super) enum FileError {
    /// A case of WASI's `error-code`, which the plugin can handle.
    Code(&'static str),
    /// A limit, which ends the call.
    Full(HostTrap),
}

use FileError::Code;

enum Content {
    File(Vec<u8>),
    Directory(BTreeMap<String, NodeId>),
}

struct Node {
    content: Content,
    /// `None` for the root, and for a node that was removed but is still open.
    parent: Option<NodeId>,
}

/// What a path leads to.
pub(super) enum Place<'path> {
    /// A name in a directory, which may be free.
    Entry { directory: NodeId, name: &'path str, node: Option<NodeId> },
    /// A directory that the path reaches without naming it, as `.` does.
    Directory(NodeId),
}

impl Place<'_> {
    pub fn node(&self) -> Result<NodeId, FileError> {
        match self {
            Self::Entry { node, .. } => node.ok_or(Code("no-entry")),
            Self::Directory(node) => Ok(*node),
        }
    }
}

pub(super) struct Tree {
    nodes: HashMap<NodeId, Node>,
    newest: NodeId,
}

impl Default for Tree {
    fn default() -> Self {
        let root = Node { content: Content::Directory(BTreeMap::new()), parent: None };
        Self { nodes: HashMap::from([(ROOT, root)]), newest: ROOT }
    }
}

impl Tree {
    /// Follows a path, which must stay below `base`.
    pub fn find<'path>(&self, base: NodeId, path: &'path str) -> Result<Place<'path>, FileError> {
        if path.starts_with('/') {
            return Err(Code("not-permitted"));
        }
        if path.len() > PATH_BYTES || path.split('/').any(|name| name.len() > NAME_BYTES) {
            return Err(Code("name-too-long"));
        }
        let mut place = Place::Directory(base);
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let directory = place.node()?;
            let entries = self.entries(directory)?;
            place = match name {
                "." => Place::Directory(directory),
                ".." => {
                    Place::Directory(self.parent(directory).filter(|_| directory != base).ok_or(Code("not-permitted"))?)
                }
                _ => Place::Entry { directory, name, node: entries.get(name).copied() },
            };
        }
        Ok(place)
    }

    pub fn is_directory(&self, node: NodeId) -> bool {
        self.entries(node).is_ok()
    }

    pub fn is_removed(&self, node: NodeId) -> bool {
        node != ROOT && self.parent(node).is_none()
    }

    pub fn entries(&self, directory: NodeId) -> Result<&BTreeMap<String, NodeId>, FileError> {
        match self.nodes.get(&directory).map(|node| &node.content) {
            Some(Content::Directory(entries)) => Ok(entries),
            Some(Content::File(_)) | None => Err(Code("not-directory")),
        }
    }

    pub fn bytes(&self, file: NodeId) -> Result<&[u8], FileError> {
        match self.nodes.get(&file).map(|node| &node.content) {
            Some(Content::File(bytes)) => Ok(bytes),
            Some(Content::Directory(_)) | None => Err(Code("is-directory")),
        }
    }

    pub fn create(&mut self, place: &Place<'_>, is_directory: bool) -> Result<NodeId, FileError> {
        let Place::Entry { directory, name, node: None } = *place else { return Err(Code("exist")) };
        if self.is_removed(directory) {
            return Err(Code("no-entry"));
        }
        // The root is among the nodes, and does not count.
        if self.nodes.len() > ENTRIES {
            let detail = format!(
                "/tmp is full: it contains {ENTRIES} files and directories; remove those that are no longer needed"
            );
            return Err(FileError::Full(HostTrap::Limit { limit: LimitKind::Handles, detail }));
        }
        self.newest += 1;
        let content = if is_directory { Content::Directory(BTreeMap::new()) } else { Content::File(Vec::new()) };
        self.nodes.insert(self.newest, Node { content, parent: None });
        self.link(directory, name, self.newest);
        Ok(self.newest)
    }

    /// Removes a name, and returns its node, which stays until [`Tree::free`].
    pub fn remove(&mut self, place: &Place<'_>, is_directory: bool) -> Result<NodeId, FileError> {
        let node = place.node()?;
        if !is_directory {
            self.bytes(node)?;
        } else if !self.entries(node)?.is_empty() {
            return Err(Code("not-empty"));
        }
        let Place::Entry { directory, name, .. } = *place else { return Err(Code("invalid")) };
        self.unlink(directory, name, node);
        Ok(node)
    }

    /// Returns the node that was replaced, which stays until [`Tree::free`].
    pub fn rename(&mut self, from: &Place<'_>, to: &Place<'_>) -> Result<Option<NodeId>, FileError> {
        let node = from.node()?;
        let (
            &Place::Entry { directory: old_directory, name: old_name, .. },
            &Place::Entry { directory, name, node: old },
        ) = (from, to)
        else {
            return Err(Code("invalid"));
        };
        if old == Some(node) {
            return Ok(None);
        }
        if self.is_removed(directory) {
            return Err(Code("no-entry"));
        }
        if std::iter::successors(Some(directory), |below| self.parent(*below)).any(|above| above == node) {
            return Err(Code("invalid"));
        }
        if old.is_some() {
            self.remove(to, self.is_directory(node))?;
        }
        self.unlink(old_directory, old_name, node);
        self.link(directory, name, node);
        Ok(old)
    }

    /// Forgets a removed node that is no longer open.
    pub fn free(&mut self, node: NodeId, consumption: &mut Consumption) {
        if let Some(Node { content: Content::File(bytes), .. }) = self.nodes.remove(&node) {
            consumption.shrink_files(bytes.len());
        }
    }

    pub fn write(
        &mut self,
        file: NodeId,
        offset: usize,
        bytes: &[u8],
        consumption: &mut Consumption,
    ) -> Result<(), FileError> {
        let end = offset.saturating_add(bytes.len());
        if !bytes.is_empty() && end > self.bytes(file)?.len() {
            self.resize(file, end, consumption)?;
        }
        if let Some(target) = self.bytes_mut(file)?.get_mut(offset..end) {
            target.copy_from_slice(bytes);
        }
        Ok(())
    }

    pub fn resize(&mut self, file: NodeId, size: usize, consumption: &mut Consumption) -> Result<(), FileError> {
        let bytes = self.bytes_mut(file)?;
        let Some(more) = size.checked_sub(bytes.len()) else {
            consumption.shrink_files(bytes.len() - size);
            bytes.truncate(size);
            bytes.shrink_to_fit();
            return Ok(());
        };
        consumption.grow_files(more).map_err(FileError::Full)?;
        if size > bytes.capacity() {
            // A vector would double, and so hold far more than is counted.
            bytes.try_reserve_exact(more + size / 8).map_err(|error| {
                FileError::Full(HostTrap::Host(format!("the system refused memory for /tmp: {error}")))
            })?;
        }
        bytes.resize(size, 0);
        Ok(())
    }

    fn bytes_mut(&mut self, file: NodeId) -> Result<&mut Vec<u8>, FileError> {
        match self.nodes.get_mut(&file).map(|node| &mut node.content) {
            Some(Content::File(bytes)) => Ok(bytes),
            Some(Content::Directory(_)) | None => Err(Code("is-directory")),
        }
    }

    fn parent(&self, node: NodeId) -> Option<NodeId> {
        self.nodes.get(&node)?.parent
    }

    fn link(&mut self, directory: NodeId, name: &str, node: NodeId) {
        if let Some(Node { content: Content::Directory(entries), .. }) = self.nodes.get_mut(&directory) {
            entries.insert(name.to_owned(), node);
        }
        self.nodes.entry(node).and_modify(|node| node.parent = Some(directory));
    }

    fn unlink(&mut self, directory: NodeId, name: &str, node: NodeId) {
        if let Some(Node { content: Content::Directory(entries), .. }) = self.nodes.get_mut(&directory) {
            entries.remove(name);
        }
        self.nodes.entry(node).and_modify(|node| node.parent = None);
    }
}
