//! The transport for a directory of the worker's machine: a local disk, or a mounted share.
//!
//! `root` finds a name's folder without ever leaving the directory. `errno` classifies failed system calls. `limiter`
//! bounds how many calls run at once. `session` makes single requests, and `content` writes and reads files.
//! `mount` finds the mount on which the directory is.
//!
//! Promised on a POSIX file system (ext4, XFS, Btrfs, ZFS, tmpfs):
//! - A hard link and an exclusive create refuse an existing name, whoever else writes there. So does a rename, in one
//!   step, if the file system supports that. `waybill partner check` tests it, as for a server.
//! - Nothing is confirmed before it is on the disk: a file's bytes are flushed first, and then its folder. A publish
//!   that is recorded as acknowledged survives a power cut, as far as the disk honours flushes.
//! - No symbolic link is followed below the directory, neither in a folder nor at a file's own name.
//! - A name counts as absent only while the path still leads to the directory that was opened. If that directory is
//!   moved, removed or unmounted, the session ends.
//!
//! On NFS, the server decides about links and exclusive creates, and a flush waits for it, so a confirmation holds. Not
//! promised there:
//! - That a refusal is true. Before version 4.1, a lost reply can make a request that took effect look refused. The
//!   host never takes a refusal alone as proof.
//! - That an observation is fresh. The client replies from its cache for as long as its mount options allow. The
//!   contract's `settle_seconds` must cover that, or the share must be mounted with `lookupcache=none,noac`.
//! - A rename that refuses an existing name. NFS has none, and the server check finds that out.
//!
//! A share that hangs occupies one thread for each abandoned request. When the limiter is full, the share counts as
//! unreachable.
//!
//! A read-back mostly comes from the page cache. It shows what is under a name, not what the disk would return after a
//! power cut.

pub(crate) mod account;
mod content;
mod errno;
mod limiter;
pub(crate) mod mount;
mod root;
mod session;
