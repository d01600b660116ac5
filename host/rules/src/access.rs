//! Access control: which roles a caller has, for which tenants, and at which of their destinations.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Every role may read. `approver` includes `downloader`, and `admin` may do everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    Reader,
    Creator,
    Operator,
    Replacer,
    Reconciler,
    Downloader,
    Approver,
    Admin,
}

impl AccessRole {
    pub const ALL: [Self; 8] = [
        Self::Reader,
        Self::Creator,
        Self::Operator,
        Self::Replacer,
        Self::Reconciler,
        Self::Downloader,
        Self::Approver,
        Self::Admin,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Reader => "reader",
            Self::Creator => "creator",
            Self::Operator => "operator",
            Self::Replacer => "replacer",
            Self::Reconciler => "reconciler",
            Self::Downloader => "downloader",
            Self::Approver => "approver",
            Self::Admin => "admin",
        }
    }

    fn includes(self, other: Self) -> bool {
        self == other
            || self == Self::Admin
            || other == Self::Reader
            || (self, other) == (Self::Approver, Self::Downloader)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    pub role: AccessRole,
    /// Null: all tenants, and the installation itself.
    pub tenant: Option<Uuid>,
    /// The destinations to which the token is limited. Absent: all of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destinations: Option<Vec<Uuid>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grants(pub Vec<Grant>);

impl Grants {
    pub fn everything() -> Self {
        Self::of(&[AccessRole::Admin], &[None])
    }

    /// Grants each of these roles for each of these tenants.
    pub fn of(roles: &[AccessRole], tenants: &[Option<Uuid>]) -> Self {
        let roles = AccessRole::ALL.into_iter().filter(|role| roles.contains(role));
        Self(
            roles
                .flat_map(|role| tenants.iter().map(move |&tenant| Grant { role, tenant, destinations: None }))
                .collect(),
        )
    }

    /// The same roles, at these destinations only.
    #[must_use]
    pub fn limited_to(self, destinations: &[Uuid]) -> Self {
        Self(self.0.into_iter().map(|grant| Grant { destinations: Some(destinations.to_vec()), ..grant }).collect())
    }

    /// The destinations to which the grants are limited, if any. The limit applies to all roles. The other methods
    /// ignore it, so the caller must check it.
    pub fn destinations(&self) -> Option<&[Uuid]> {
        self.0.iter().find_map(|grant| grant.destinations.as_deref())
    }

    /// True if this role is granted for the tenant or, if `tenant` is `None`, for the whole installation.
    pub fn allow(&self, role: AccessRole, tenant: Option<Uuid>) -> bool {
        self.0.iter().any(|grant| grant.role.includes(role) && (grant.tenant.is_none() || grant.tenant == tenant))
    }

    /// The tenants for which this role is granted. `None` means all tenants.
    pub fn tenants(&self, role: AccessRole) -> Option<Vec<Uuid>> {
        let giving = self.0.iter().filter(|grant| grant.role.includes(role));
        let mut tenants: Vec<Uuid> = giving.map(|grant| grant.tenant).collect::<Option<_>>()?;
        tenants.sort_unstable();
        tenants.dedup();
        Some(tenants)
    }
}
