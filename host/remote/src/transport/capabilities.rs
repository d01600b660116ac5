//! What a session can do. The rest of the host asks this value, and never which transport it has.

/// What follows from a session's protocol and from what its server announces. The server check finds out whether the
/// server really behaves that way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Capabilities {
    pub hard_links: Support,
    pub renames: Support,
    /// Renames that are meant to replace their target.
    pub posix_renames: Support,
    /// A new file appears complete or not at all, and its folder need not exist.
    pub creates_whole: bool,
    /// The server can be asked to refuse an existing name, and does not confirm an upload that was cut. Without that, a
    /// file is published only by a rename, after its size was read back.
    pub reliable_create: bool,
    /// The size limit of a file, if there is one.
    pub largest_bytes: Option<u64>,
    /// A file with more bytes is uploaded in parts, and created by another kind of request than the server check tries.
    pub parts_above: Option<u64>,
    /// What to look at if the server refuses to create a file.
    pub create_advice: Option<&'static str>,
    /// The files are in a directory of this machine, where a rename takes one step.
    pub is_local: bool,
    /// The session is recorded or replayed, so the host must make the same requests each time.
    pub is_recorded: bool,
    /// The destination is an API, which has routes instead of files, and takes no scratch files.
    pub is_api: bool,
}

/// Whether a kind of request can be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    Offered,
    /// It cannot, for this reason.
    Lacking(&'static str),
}

impl Capabilities {
    pub fn sends_in_parts(&self, bytes: u64) -> bool {
        self.parts_above.is_some_and(|most| bytes > most)
    }

    /// A server with folders, which offers every request.
    pub(crate) const FOLDERS: Self = Self {
        hard_links: Support::Offered,
        renames: Support::Offered,
        posix_renames: Support::Offered,
        creates_whole: false,
        reliable_create: true,
        largest_bytes: None,
        parts_above: None,
        create_advice: None,
        is_local: false,
        is_recorded: false,
        is_api: false,
    };

    /// A destination that takes each file as a whole. `why` explains that it has neither links nor renames.
    pub(crate) const fn whole_files(why: &'static str) -> Self {
        let lacking = Support::Lacking(why);
        Self { hard_links: lacking, renames: lacking, posix_renames: lacking, creates_whole: true, ..Self::FOLDERS }
    }
}

impl Support {
    pub(crate) const fn if_offered(is_offered: bool, why_not: &'static str) -> Self {
        if is_offered { Self::Offered } else { Self::Lacking(why_not) }
    }
}
