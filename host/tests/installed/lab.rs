//! An installation with a running host, and servers that a test configures as partners do. All serve the folder `files`.

use std::ops::Deref;

use waybill_tests::services::free_port;
use waybill_tests::{Database, wait};

use super::site::{Ran, Running, Site, repository};

pub struct Lab {
    processes: Vec<Running>,
    site: Site,
    _database: Database,
}

impl Deref for Lab {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

impl Lab {
    /// `environment`: of the host and of every command.
    pub async fn start(environment: &[(&'static str, String)]) -> anyhow::Result<Self> {
        let database = Database::fresh().await?;
        let mut site = Site::on(&database)?;
        site.environment.extend_from_slice(environment);
        site.ok(r"PATH=/usr/bin; umask 077; mkdir files partners; head -c 1000000 /dev/urandom >content
            ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f key; cp key.pub authorized
            echo 'open sesame' >password; printf '#!/bin/sh\n/bin/cat password\n' >ask; chmod +x ask
            echo 'plugins.every_seconds = 1' >waybill.toml; mkdir -p /run/sshd || true");
        let host = site.start("exec waybill serve --config waybill.toml")?;
        Ok(Self { processes: vec![host], site, _database: database })
    }

    /// Starts a server. `PORT` in its command stands for a free one, `PYTHON` for Python in `tests/servers`.
    pub async fn listen(&mut self, command: &str) -> anyhow::Result<u16> {
        self.listen_at(free_port()?, command).await
    }

    pub async fn listen_at(&mut self, port: u16, command: &str) -> anyhow::Result<u16> {
        let python = format!("{0}/target/servers/python/bin/python -B {0}/tests/servers/", repository().display());
        let server = self.site.start(&command.replace("PORT", &port.to_string()).replace("PYTHON ", &python))?;
        let listens = wait::until(command, async || Ok(std::net::TcpStream::connect(("127.0.0.1", port)).ok())).await;
        anyhow::ensure!(listens.is_ok(), "{}", server.log());
        self.processes.push(server);
        Ok(port)
    }

    /// OpenSSH with options of `sshd` and of its SFTP server. Answers with `USER@HOST:PORT`.
    pub async fn sshd(&mut self, options: &str, sftp: &str) -> anyhow::Result<String> {
        let port = self.listen(&format!(
            "exec /usr/sbin/sshd -De -f /dev/null -p PORT {options} -h $PWD/host -oListenAddress=127.0.0.1 -oPidFile=none \
             -oStrictModes=no -oSetEnv=HOME=$PWD -oAuthenticationMethods=publickey -oAuthorizedKeysFile=$PWD/authorized \
             -o \"Subsystem sftp internal-sftp -d $PWD/files {sftp}\"")).await?;
        Ok(format!("{}@127.0.0.1:{port}", self.ok("/usr/bin/id -un").stdout.trim()))
    }

    pub fn add(&self, name: &str, options: &str) -> Ran {
        self.run(&format!("waybill partner add {name} --format file --file-name '{{key}}.dat' {options}"))
    }

    /// Adds a partner, checks it, and sends `content` as `NAME.dat`. Answers with the job's story.
    pub async fn deliver(&self, name: &str, options: &str) -> anyhow::Result<Ran> {
        self.add(name, options).says(0, &[]);
        self.processes[0].logs(&format!("the bundle is served bundle=\"{name}\"")).await?;
        self.ok(&format!("waybill partner check {name}"));
        let (job, completed) = self.send(name, name).await?;
        let story = self.ok(&format!("waybill job explain {job}"));
        anyhow::ensure!(completed, "{}", story.said);
        Ok(story)
    }

    /// The job's id, and whether it was completed.
    pub async fn send(&self, destination: &str, key: &str) -> anyhow::Result<(String, bool)> {
        let create = format!("waybill job create --destination {destination} --key {key} --file content --json");
        let job = self.ok(&create).json()["job"].as_str().unwrap().to_owned();
        let ended = wait::until("the job's end", async || {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            let state = self.ok(&format!("waybill job show {job} --json")).json()["state"].take();
            Ok(["Queued", "Running", "Delivering"].iter().all(|open| state != *open).then_some(state == "Completed"))
        });
        ended.await.map(|completed| (job, completed))
    }

    /// The same, judged by the server's own folder.
    pub async fn arrives(&self, name: &str, options: &str) -> anyhow::Result<Ran> {
        let story = self.deliver(name, options).await?;
        self.ok(&format!("/usr/bin/cmp content files/{name}.dat"));
        Ok(story)
    }
}

/// Options of `partner add` for an account at a server with the key `host`.
pub fn at(account: &str, more: &str) -> String {
    format!("--to sftp://{account} --host-key \"$(cat host.pub)\" {more}")
}
