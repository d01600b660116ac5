//! What `--keep` adds: work for a person in the console, and instructions for exploring.

use waybill_embedded::postgres::SUPERUSER;

use crate::customers::ALDER;
use crate::directory::DemoDirectory;
use crate::installation::Installation;
use crate::jobs::Case;
use crate::partners::PartnerSite;
use crate::showcase::{AWAITING, SET};

/// Leaves an unknown outcome to settle, and a running job to cancel. The console's browser tests do both.
pub async fn leave_work(demo: &Installation) -> anyhow::Result<()> {
    for (key, scope, state) in [("PO-4711", "seconds=0", "OutcomeUnknown"), ("PO-4712", "seconds=3000", "Running")] {
        let job = demo.create((ALDER, PartnerSite::Harbor, key, scope), Case::Ordinary).await?;
        demo.wait_for_state(&job, state).await?;
    }
    Ok(())
}

pub fn instructions(demo: &Installation, directory: &DemoDirectory, link: &str) -> String {
    let socket = demo.customers.address.socket_directory.display();
    let mut commands = vec![
        format!("export WAYBILL_DATA={}", directory.data().display()),
        "waybill --embedded job list --tenant alder    # or birch".to_owned(),
        "waybill --embedded job explain PO-4711 --tenant alder".to_owned(),
        "waybill --embedded job create --tenant alder --destination northwind --scope country=DK --as you".to_owned(),
        format!("psql -h {socket} -U {SUPERUSER} crm    # or postgres, for the host's own tables"),
    ];
    for site in PartnerSite::ALL {
        let server = demo.servers.at(site);
        let (port, key, user) = (server.port(), server.client_key(), server.user());
        commands.push(format!("sftp -P {port} -i {} {user}@127.0.0.1    # {}", key.display(), site.name()));
    }
    format!(
        "\nEverything keeps running until you press Ctrl-C. The files are in {}. Commands to try:\n\n  {}\n\n\
         In the console:\n  \
         approve the payments in {AWAITING}\n  \
         see the two payments that the bank has refused, and retry them\n  \
         settle the unknown outcome of PO-4711\n  \
         look at the set {SET}, and cancel PO-4712\n\n\
         Sign in with this link, which works once and expires in an hour: {link}\n",
        directory.path().display(),
        commands.join("\n  ")
    )
}
