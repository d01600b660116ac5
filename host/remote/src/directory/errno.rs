//! Classifies failed system calls by what is known about their effect.
//!
//! Only an error that guarantees that nothing was done is a refusal. After any other error, the call may have
//! taken effect.

use rustix::io::Errno;

use crate::error::{Refusal, RemoteError};

pub(super) fn classify(errno: Errno) -> RemoteError {
    let refused = |kind| RemoteError::refused(kind, error_text(errno));
    match errno {
        Errno::NOENT => refused(Refusal::Absent),
        Errno::ACCESS | Errno::PERM | Errno::ROFS => refused(Refusal::Denied),
        Errno::EXIST => refused(Refusal::Exists),
        Errno::NOSPC => refused(Refusal::DiskFull),
        Errno::DQUOT => refused(Refusal::QuotaExceeded),
        // A file system reports a flag that it does not support as an invalid argument.
        Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL => refused(Refusal::Unsupported),
        Errno::NOTDIR
        | Errno::ISDIR
        | Errno::LOOP
        | Errno::NAMETOOLONG
        | Errno::XDEV
        | Errno::MLINK
        | Errno::NOTEMPTY
        | Errno::BUSY
        | Errno::FBIG
        | Errno::NXIO
        | Errno::ILSEQ => refused(Refusal::Other),
        // No descriptor was free in this process, or on this machine: the call did not begin.
        Errno::MFILE | Errno::NFILE => RemoteError::NotSent { why: error_text(errno) },
        _ => RemoteError::Unknown { why: error_text(errno) },
    }
}

pub(super) fn classify_io(error: &std::io::Error) -> RemoteError {
    Errno::from_io_error(error).map_or_else(|| RemoteError::Unknown { why: error.to_string() }, classify)
}

fn error_text(errno: Errno) -> String {
    std::io::Error::from(errno).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unambiguous_errno_counts_as_a_refusal() {
        assert!(classify(Errno::NOENT).says_absent());
        for errno in [Errno::ACCESS, Errno::EXIST, Errno::NOSPC, Errno::XDEV, Errno::INVAL, Errno::LOOP] {
            assert!(classify(errno).is_refusal() && !classify(errno).says_absent(), "{errno:?}");
        }
        for errno in [Errno::IO, Errno::STALE, Errno::TIMEDOUT, Errno::INTR, Errno::NOMEM, Errno::NODEV] {
            assert!(matches!(classify(errno), RemoteError::Unknown { .. }), "{errno:?}");
        }
        assert!(matches!(classify(Errno::MFILE), RemoteError::NotSent { .. }));
    }
}
