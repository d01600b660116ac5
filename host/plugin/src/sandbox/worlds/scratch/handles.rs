//! What a plugin has open in the scratch directory. The store's limit on handles bounds their number.

use std::collections::HashMap;

use super::tree::{FileError, NodeId, Tree};
use crate::sandbox::engine::Consumption;

/// Lower numbers belong to the standard streams and to pollables.
const FIRST_NUMBER: u32 = 16;

#[derive(Debug, Clone, Copy)]
pub(super) struct Access {
    pub reads: bool,
    pub writes: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Handle {
    Descriptor(Access),
    Input {
        offset: usize,
    },
    /// Without an offset, it appends.
    Output {
        offset: Option<usize>,
    },
    /// A directory's entries, of which those up to `last` have been read.
    Listing {
        last: String,
    },
}

/// The scratch directory of one call.
#[derive(Default)]
pub(crate) struct Scratch {
    pub(super) tree: Tree,
    handles: HashMap<u32, (NodeId, Handle)>,
}

impl Scratch {
    pub(super) fn open(&mut self, node: NodeId, handle: Handle) -> u32 {
        let mut number = FIRST_NUMBER;
        while self.handles.contains_key(&number) {
            number += 1;
        }
        self.handles.insert(number, (node, handle));
        number
    }

    pub(super) fn handle(&self, number: u32) -> Option<(NodeId, Handle)> {
        self.handles.get(&number).cloned()
    }

    pub(super) fn descriptor(&self, number: u32) -> Result<(NodeId, Access), FileError> {
        match self.handles.get(&number) {
            Some((node, Handle::Descriptor(access))) => Ok((*node, *access)),
            Some(_) | None => Err(FileError::Code("bad-descriptor")),
        }
    }

    /// Stores the new position of a stream or listing.
    pub(super) fn advance(&mut self, number: u32, moved: Handle) {
        self.handles.entry(number).and_modify(|(_, handle)| *handle = moved);
    }

    /// Closes a handle that the plugin has dropped. The numbers of other WASI handles are ignored.
    pub(crate) fn close(&mut self, number: u32, consumption: &mut Consumption) {
        if let Some((node, _)) = self.handles.remove(&number) {
            self.free_if_unused(node, consumption);
        }
    }

    /// A removed file can be used for as long as it is open, which Python's `TemporaryFile` relies on.
    pub(super) fn free_if_unused(&mut self, node: NodeId, consumption: &mut Consumption) {
        if self.tree.is_removed(node) && self.handles.values().all(|(open, _)| *open != node) {
            self.tree.free(node, consumption);
        }
    }
}
