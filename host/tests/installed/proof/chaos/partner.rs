//! The partner: OpenSSH on a small disk, with a log for each session, and an importer that the kernel tells of new files.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use rustix::process::{Pid, Signal, kill_process};
use waybill_tests::services::free_port;
use waybill_tests::{Installation, Process, SmallDisk};

use super::schedule;
use crate::proof::history::{PartnerLog, Period, Publish, seconds, sha256, stem};

/// It notes each new file, and takes away those of `collects`.
const IMPORTER: &str = r"exec /usr/bin/inotifywait -m -e create,moved_to --format %f inbox > >(
    while read -r name; do
        case $name in *.csv) echo $name >>arrived.log ;; *.dat) echo $name >>arrived-sets.log ;; esac
        case $name in *.rows) echo $name >>arrived-rows.log ;; esac
        case $name in collects-*) /usr/bin/ln inbox/$name inbox/taken/$name --backup=numbered; rm inbox/$name ;; esac
    done)";

pub struct Partner {
    pub login: String,
    sshd: Process,
    _importer: Process,
    _disk: SmallDisk,
    home: PathBuf,
}

impl Partner {
    pub async fn start(installation: &Installation) -> anyhow::Result<Self> {
        let (disk, port) = (SmallDisk::mount(&installation.path("inbox"), 96 << 10)?, free_port()?);
        installation.ok("mkdir -p /run/sshd sessions inbox/taken; : >arrived-rows.log; for key in host key; do ssh-keygen -qt ed25519 -N '' -f $key; done");
        // With another home, the shell that starts each session runs none of the account's own scripts.
        let sshd = installation.start(&format!(
            "exec /usr/sbin/sshd -De -f /dev/null -p {port} -h $PWD/host -oListenAddress=127.0.0.1 -oPidFile=none -oStrictModes=no \
             -oAuthenticationMethods=publickey -oAuthorizedKeysFile=$PWD/key.pub -oMaxStartups=100 -oSetEnv=HOME=$PWD \
             -o \"Subsystem sftp exec /usr/lib/openssh/sftp-server -e -l VERBOSE -d $PWD/inbox 2>>$PWD/sessions/\\$\\$\""
        ))?;
        let importer = installation.start(IMPORTER)?;
        tokio::try_join!(sshd.logs("listening"), importer.logs("established"))?;
        let login = format!("--to sftp://root@127.0.0.1:{port} --key-file key --host-key \"$(cat host.pub)\"");
        Ok(Self { login, sshd, _importer: importer, _disk: disk, home: installation.path("") })
    }

    pub fn cut_connections(&self) -> anyhow::Result<()> {
        let pid = self.sshd.pid().as_raw_nonzero();
        for child in std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?.split_whitespace() {
            match kill_process(Pid::from_raw(child.parse()?).unwrap(), Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// What they would answer on the phone.
    pub fn has(&self, key: &str) -> anyhow::Result<bool> {
        if key.starts_with("ordered") {
            return Ok(self.names("inbox")?.iter().any(|name| name.starts_with(key)));
        }
        Ok(["inbox", "inbox/taken"].iter().any(|folder| self.home.join(format!("{folder}/{key}.csv")).exists()))
    }

    pub fn temporary_files(&self) -> anyhow::Result<BTreeSet<String>> {
        Ok(self.names("inbox")?.into_iter().filter(|name| name.contains(".part")).collect())
    }

    pub fn numbered(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let number = |name: &str| Some((stem(name).to_owned(), name.split('.').nth(1)?.parse().ok()?));
        Ok(std::fs::read_to_string(self.home.join("arrived.log"))?.lines().filter_map(number).collect())
    }

    /// The key of each scheduled file, and the period that the file says it covers.
    pub fn periods(&self) -> anyhow::Result<Vec<(String, Period)>> {
        let scheduled = self.names("inbox")?.into_iter().filter(|name| name.starts_with(schedule::DESTINATION));
        let period = |name: String| {
            let content = std::fs::read_to_string(self.home.join("inbox").join(&name))?;
            let bounds = content.lines().nth(1).and_then(|row| row.split_once(','));
            let (start, end) = bounds.ok_or_else(|| anyhow::anyhow!("{name} covers no period: {content}"))?;
            Ok((stem(&name).to_owned(), seconds(start)..seconds(end)))
        };
        scheduled.map(period).collect()
    }

    pub fn log(&self) -> anyhow::Result<PartnerLog> {
        let mut log = PartnerLog { numbered: self.numbered()?, periods: self.periods()?, ..PartnerLog::default() };
        for session in self.names("sessions")? {
            let text = std::fs::read_to_string(self.home.join("sessions").join(session))?;
            // Only a failure has a status in the log.
            for (line, next) in text.lines().zip(text.lines().skip(1).chain([""])) {
                match line.split('"').collect::<Vec<_>>()[..] {
                    ["open ", path, _] => drop(log.uploads.insert(stem(path).to_owned())),
                    [_, from, " new ", to, _] if to.contains(".csv") => log.publishes.push(Publish {
                        attempt: stem(from).to_owned(),
                        name: to.to_owned(),
                        took_effect: !next.starts_with("sent status"),
                    }),
                    _ => {}
                }
            }
        }
        for folder in ["inbox", "inbox/taken"] {
            for name in self.names(folder)?.iter().filter(|name| name.contains(".csv")) {
                let (key, path) = (stem(name).to_owned(), self.home.join(folder).join(name));
                log.written.entry(key.clone()).or_insert(path.metadata()?.mtime());
                log.contents.entry(key).or_default().push(sha256(std::fs::read(path)?));
            }
        }
        anyhow::ensure!(
            log.contents.values().flatten().count() == log.arrivals().count(),
            "the server's log and its disk disagree"
        );
        Ok(log)
    }

    fn names(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        std::fs::read_dir(self.home.join(folder))?.map(|entry| Ok(entry?.file_name().into_string().unwrap())).collect()
    }
}
