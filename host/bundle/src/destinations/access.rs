//! The keys of a destination that say how its server is reached.

use std::path::Path;

use waybill_remote::{Access, PasswordMethods, Proxy, WrittenProxy, WrittenSecret};

use crate::destinations::ssh_account;
use crate::destinations::written::{Position, WrittenDestination};
use crate::document::DocumentError;

pub(crate) fn password_methods(written: &WrittenDestination) -> PasswordMethods {
    PasswordMethods {
        server: written.password_method,
        jump: written.jump.as_ref().and_then(|jump| jump.password_method),
    }
}

pub(crate) fn access(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<Access, DocumentError> {
    let in_jump = Position { document: at.document, index: at.index.clone(), table: Some("jump") };
    let account = written.host.as_ref().map(|_| ssh_account::read(&written.account(), at, bundle)).transpose()?;
    Ok(Access {
        proxy: proxy(written, at, bundle)?,
        jump: written.jump.as_ref().map(|jump| ssh_account::read(jump, &in_jump, bundle)).transpose()?,
        ssh: account.map(|(_, options)| options).unwrap_or_default(),
        without_fsync: written.fsync == Some(false),
        bucket: written.bucket_keys().options(bundle).map_err(|fault| at.locate(fault))?,
    })
}

fn proxy(written: &WrittenDestination, at: &Position<'_>, bundle: &Path) -> Result<Option<Proxy>, DocumentError> {
    let password = WrittenSecret::new(written.proxy_password_file.as_deref(), written.proxy_password_env.as_deref());
    let proxy = WrittenProxy { address: written.proxy.as_deref(), password };
    match proxy.read(bundle).map_err(|fault| at.locate(fault))? {
        Some(_) if written.path.is_some() => {
            Err(at.fault(&["proxy"], "`proxy` is not for a directory on this machine"))
        }
        proxy => Ok(proxy),
    }
}
