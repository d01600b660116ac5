//! What can go wrong with the private PostgreSQL, in sentences that say what to do.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error(
        "no PostgreSQL server was found in /usr/lib/postgresql or on PATH; install it (Debian, Ubuntu: `apt-get install postgresql`)"
    )]
    NotInstalled,
    #[error(
        "there is no PostgreSQL server (`initdb` and `postgres`) in {}; install it (Debian, Ubuntu: `apt-get install postgresql`), or specify the directory of its programs", .directory.display()
    )]
    NoServerIn { directory: PathBuf },
    #[error(
        "the data in {} was created by PostgreSQL {made_by}, which is not installed; install `postgresql-{made_by}`, or upgrade the data with pg_upgrade", .data.display()
    )]
    OtherVersion { data: PathBuf, made_by: String },
    #[error("PostgreSQL refuses to run as root, and there is neither a `postgres` nor a `nobody` account; create one")]
    NoAccount,
    #[error(
        "PostgreSQL must run as `{account}` here, which cannot access {}; choose a directory that all users can reach", .blocked.display()
    )]
    Unreachable { account: String, blocked: PathBuf },
    #[error("another process is running the database in {}; stop it first, or choose another directory. To share \
         a database between hosts, use WAYBILL_DATABASE_URL instead of --embedded", .directory.display())]
    InUse { directory: PathBuf },
    #[error(
        "the path {} is too long for a socket, and {} cannot be used instead: {why}", .wanted.display(), .instead.display()
    )]
    SocketDirectory { wanted: PathBuf, instead: PathBuf, why: &'static str },
    #[error("initdb could not create a database in {}:\n{said}", .data.display())]
    InitFailed { data: PathBuf, said: String },
    #[error("PostgreSQL in {} stopped ({how}); its last log lines:\n{log}", .directory.display())]
    Died { directory: PathBuf, how: String, log: String },
    #[error(
        "PostgreSQL in {} was not ready within {} seconds; its last log lines:\n{log}", .directory.display(), .bound.as_secs()
    )]
    NotReady { directory: PathBuf, bound: Duration, log: String },
    #[error("the PostgreSQL that an earlier run left in {} (process {pid}) does not stop; stop it yourself", .directory.display())]
    LeftBehind { directory: PathBuf, pid: u32 },
    #[error("cannot {what} {}", .path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

impl PostgresError {
    pub(super) fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { what, path, source }
    }
}
