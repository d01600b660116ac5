//! Switches for the ways in which real servers were seen to differ from an ideal one.

use std::collections::BTreeMap;
use std::sync::Arc;

/// What RENAME does when the new name exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenameOver {
    /// OpenSSH, `ProFTPD`, AsyncSSH.
    Refuses,
    /// Servers on Go's pkg/sftp, Paramiko's stub, rclone.
    Replaces,
}

/// How many steps a RENAME takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenameSteps {
    One,
    /// OpenSSH: a link, then a removal of the old name; when that fails, the new name is removed again. The
    /// hook [`super::When::Between`] runs between the two.
    LinkThenRemove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HardLink {
    Honest,
    /// Replies OK but creates nothing, as rclone does.
    Lies,
    NotOffered,
}

/// What stat and listing show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    Shown,
    /// Every stat and every listing is refused.
    Forbidden,
    /// A file has size 0 until it is closed.
    SizeAfterClose,
}

pub type NamePredicate = Arc<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each switch is a feature that a server has or lacks by itself")]
pub struct Behaviour {
    pub rename_over: RenameOver,
    pub rename_steps: RenameSteps,
    /// If false, RENAME is not supported at all.
    pub rename_offered: bool,
    pub hard_link: HardLink,
    pub posix_rename: bool,
    pub fsync: bool,
    pub limits: bool,
    /// Further extensions to advertise, each with its version. With `lsetstat@openssh.com`, the server also has the banner
    /// of OpenSSH, so that a host sends it several requests at once.
    pub extensions: BTreeMap<String, String>,
    pub listing: Listing,
    /// Matches the names that the partner removes as soon as they are complete.
    pub collects: Option<NamePredicate>,
    /// The size of the disk. A write beyond it is refused.
    pub capacity_bytes: Option<usize>,
    /// If false, OPEN ignores EXCL and opens an existing file, as rclone does.
    pub exclusive_create: bool,
    /// If false, replies omit the permissions, so a client cannot tell a file from a directory.
    pub permissions: bool,
    /// If false, replies omit sizes, which SFTP version 3 allows.
    pub sizes: bool,
    /// If false, replies omit modification times.
    pub times: bool,
    /// The most that one READ returns.
    pub read_bytes: u32,
}

impl Default for Behaviour {
    /// A server like OpenSSH, but with a RENAME in one step.
    fn default() -> Self {
        Self {
            rename_over: RenameOver::Refuses,
            rename_steps: RenameSteps::One,
            rename_offered: true,
            hard_link: HardLink::Honest,
            posix_rename: true,
            fsync: true,
            limits: true,
            extensions: BTreeMap::new(),
            listing: Listing::Shown,
            collects: None,
            capacity_bytes: None,
            exclusive_create: true,
            permissions: true,
            sizes: true,
            times: true,
            read_bytes: 261_120,
        }
    }
}

impl Behaviour {
    /// Collects every name that matches.
    #[must_use]
    pub fn collecting(mut self, matches: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        self.collects = Some(Arc::new(matches));
        self
    }
}
