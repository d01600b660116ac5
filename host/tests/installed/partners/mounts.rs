//! A directory whose share is not mounted gets no files, and proves nothing about them.

use std::process::Command;

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, SmallDisk, leave_out};

/// The folder `disk` is a file system of its own, which can be mounted on the folder `share`. The partner `nas` has
/// its directory there.
struct Share {
    _disk: SmallDisk,
    acme: SftpPartner,
}

impl Share {
    async fn with_partner_at(directory: &str) -> anyhow::Result<Option<Self>> {
        if !rustix::process::geteuid().is_root() {
            leave_out("only root can mount a file system");
            return Ok(None);
        }
        let acme = SftpPartner::new(&[]).await?;
        let share = Self { _disk: SmallDisk::mount(&acme.path("disk"), 1024)?, acme };
        share.acme.ok("mkdir share");
        share.mount("disk");
        share.acme.ok(&format!("mkdir -p {directory}"));
        share.acme.add("nas", &format!("--to {directory}"), &[KEEPS]);
        Ok(Some(share))
    }

    fn mount(&self, folder: &str) {
        let folders = [self.acme.path(folder), self.acme.path("share")];
        assert!(Command::new("mount").arg("--bind").args(folders).status().unwrap().success());
    }

    fn unmount(&self) -> bool {
        Command::new("umount").arg("--lazy").arg(self.acme.path("share")).output().unwrap().status.success()
    }

    fn names_in(&self, folder: &str) -> String {
        self.acme.ok(&format!("shopt -s nullglob; cd {folder}; echo *")).stdout.trim().to_owned()
    }

    /// Waits until the job is delayed by the missing mount, and checks that nothing was written in its place.
    async fn delays(&self, key: &str) -> anyhow::Result<()> {
        self.acme.create_at("nas", key);
        self.acme.tells(key, "is no longer mounted").await?;
        assert_eq!(self.names_in("share"), "");
        assert_eq!(self.acme.count("destinations WHERE attention_since IS NOT NULL"), 0);
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        while self.unmount() {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_delivered_into_an_empty_mount_point_and_jobs_continue_when_the_share_returns() -> anyhow::Result<()>
{
    let Some(share) = Share::with_partner_at("share").await? else { return Ok(()) };
    let acme = &share.acme;
    let host = acme.serve(&["nas"]).await?;
    acme.becomes(&acme.create_at("nas", "a"), "Completed").await?;
    host.stop();
    assert!(share.unmount());
    // This is what systemd makes of a folder in `ReadWritePaths`.
    share.mount("share");
    let _host = acme.serve(&["nas"]).await?;
    assert!(acme.run("waybill partner check nas").said.contains("is no longer mounted"));
    assert!(share.unmount());
    share.delays("b").await?;
    acme.run("waybill job look a");
    acme.tells("a", "is no longer mounted").await?;

    share.mount("disk");
    acme.becomes("b", "Completed").await?;
    assert_eq!(share.names_in("disk"), "a.csv b.csv");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_folder_that_has_left_its_share_for_good_needs_one_command() -> anyhow::Result<()> {
    let Some(share) = Share::with_partner_at("share/out").await? else { return Ok(()) };
    let acme = &share.acme;
    // The host notices the mount although it has had nothing to deliver.
    let host = acme.serve(&["nas"]).await?;
    host.logs("recorded the mount of the directory").await?;
    assert!(share.unmount());
    share.delays("a").await?;

    acme.ok("mkdir share/out; waybill partner resume nas");
    acme.run("waybill partner check nas").says(5, &["is no longer mounted", "--anyway"]);
    assert_eq!(share.names_in("share/out"), "");
    acme.ok("waybill partner resume nas --anyway");
    acme.becomes("a", "Completed").await?;
    assert_eq!(share.names_in("share/out"), "a.csv");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_mount_point_does_not_count_as_a_folder_without_answers() -> anyhow::Result<()> {
    let Some(share) = Share::with_partner_at("share").await? else { return Ok(()) };
    let acme = &share.acme;
    let answers = "[answers]\nbuiltin = 'pain002'\nname = '*.xml'\nperiod_seconds = 600\nevery_seconds = 1\n[contract]";
    acme.edit("partners/nas/partner.toml", "[contract]", answers);
    let _host = acme.serve(&["nas"]).await?;
    acme.becomes(&acme.create_at("nas", "a"), "Completed").await?;
    assert!(share.unmount());
    acme.until("waybill answer fetch nas; waybill partner show nas --json", "is no longer mounted").await?;
    share.mount("disk");
    acme.ok("echo '<Document/>' >disk/report.xml");
    acme.until("waybill answer fetch nas; waybill answer list", "report.xml").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_can_be_a_share_on_one_machine_and_local_on_another() -> anyhow::Result<()> {
    let Some(share) = Share::with_partner_at("share").await? else { return Ok(()) };
    let acme = &share.acme;
    let host = acme.serve(&["nas"]).await?;
    acme.becomes(&acme.create_at("nas", "a"), "Completed").await?;
    host.stop();
    acme.ok("psql $DB -c \"UPDATE directory_mounts SET machine = 'another'\"");
    assert!(share.unmount());
    let _host = acme.serve(&["nas"]).await?;
    acme.becomes(&acme.create_at("nas", "b"), "Completed").await
}
