//! The names that a suggested command uses in place of ids. An id stays wherever a name would be ambiguous.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

/// The default has no names, so commands have ids, which are correct for every caller.
#[derive(Debug, Clone, Default)]
pub struct Names {
    /// The option that names the tenant, after a blank. It is empty if there is only one tenant.
    tenant_option: Option<String>,
    destination: Option<(Uuid, String)>,
    /// A job and its delivery key.
    pub(crate) job: Option<(Uuid, String)>,
    /// The parameters of a new job, each as `name=value`.
    pub(crate) scope: Option<Vec<String>>,
}

impl Names {
    /// `tenant` is a name that no other tenant has, or the id. It is `None` if there is only one tenant.
    pub fn new(tenant: Option<&str>, destination: Option<(Uuid, &str)>) -> Self {
        let tenant_option = match tenant {
            Some(name) => word(name).map(|name| format!(" --tenant {name}")),
            None => Some(String::new()),
        };
        let destination = destination.filter(|(_, name)| Uuid::try_parse(name).is_err());
        let destination = destination.and_then(|(id, name)| Some((id, word(name)?)));
        Self { tenant_option, destination, ..Self::default() }
    }

    /// It is empty, or begins with a blank.
    pub fn tenant_option(&self, tenant: Uuid) -> String {
        self.tenant_option.clone().unwrap_or_else(|| format!(" --tenant {tenant}"))
    }

    /// For a command that also has [`Self::tenant_option`], because a name is unique only within its tenant.
    pub fn destination(&self, id: Uuid) -> String {
        self.destination.as_ref().filter(|(own, _)| *own == id).map_or_else(|| id.to_string(), |(_, name)| name.clone())
    }

    /// The destination, followed by the option that names its tenant.
    pub fn destination_of(&self, TenantId(tenant): TenantId, DestinationId(id): DestinationId) -> String {
        self.destination(id) + &self.tenant_option(tenant)
    }

    /// For a command that takes no tenant.
    pub fn destination_among_all(&self, id: Uuid) -> String {
        if self.tenant_option.as_deref() == Some("") { self.destination(id) } else { id.to_string() }
    }
}

/// The name as one word of a shell. `None` if it could be taken for an option, or would need more than plain quotes.
fn word(name: &str) -> Option<String> {
    let is_usable = name.starts_with(char::is_alphanumeric)
        && name.chars().all(|character| character.is_alphanumeric() || "-_. ".contains(character))
        && name.trim() == name;
    is_usable.then(|| if name.contains(' ') { format!("'{name}'") } else { name.to_owned() })
}
