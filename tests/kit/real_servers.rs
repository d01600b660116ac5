//! [`RealServers`]: an installation with a running host, and server programs that a test configures as partners do.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic is the failed test")]

use std::ops::Deref;

use crate::services::free_port;
use crate::{CommandOutput, Database, Installation, Process, repository, wait};

/// An [`Installation`] with keys, a password and a file `content` to send. Every server serves the folder `files`.
pub struct RealServers {
    processes: Vec<Process>,
    installation: Installation,
    _database: Database,
}

impl Deref for RealServers {
    type Target = Installation;

    fn deref(&self) -> &Installation {
        &self.installation
    }
}

impl RealServers {
    /// The host and every command get `environment`.
    pub async fn start(environment: &[(&'static str, String)]) -> anyhow::Result<Self> {
        let database = Database::fresh().await?;
        let mut installation = Installation::on(&database)?;
        installation.environment.extend_from_slice(environment);
        installation.ok(r"PATH=$PROGRAMS; umask 077; mkdir files partners; head -c 1000000 /dev/urandom >content
            ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f key; cp key.pub authorized
            echo 'open sesame' >password; printf '#!/bin/sh\n/bin/cat password\n' >ask; chmod +x ask
            echo 'plugins.every_seconds = 1' >waybill.toml; mkdir -p /run/sshd || true");
        let host = installation.start("exec waybill serve --config waybill.toml")?;
        Ok(Self { processes: vec![host], installation, _database: database })
    }

    /// Starts a server. `PORT` in its command stands for a free one, `PYTHON` for Python in `tests/servers`.
    pub async fn listen(&mut self, command: &str) -> anyhow::Result<u16> {
        self.listen_at(free_port()?, command).await
    }

    pub async fn listen_at(&mut self, port: u16, command: &str) -> anyhow::Result<u16> {
        let python = format!("{0}/target/servers/python/bin/python -B {0}/tests/servers/", repository().display());
        let server =
            self.installation.start(&command.replace("PORT", &port.to_string()).replace("PYTHON ", &python))?;
        let listens = wait::until(command, async || Ok(std::net::TcpStream::connect(("127.0.0.1", port)).ok())).await;
        anyhow::ensure!(listens.is_ok(), "{}", server.log());
        self.processes.push(server);
        Ok(port)
    }

    /// OpenSSH with options of `sshd` and of its SFTP server. Returns `USER@HOST:PORT`.
    pub async fn sshd(&mut self, options: &str, sftp: &str) -> anyhow::Result<String> {
        let port = self.listen(&format!(
            "exec /usr/sbin/sshd -De -f /dev/null -p PORT {options} -h $PWD/host -oListenAddress=127.0.0.1 -oPidFile=none \
             -oStrictModes=no -oSetEnv=HOME=$PWD -oAuthenticationMethods=publickey -oAuthorizedKeysFile=$PWD/authorized \
             -o \"Subsystem sftp internal-sftp -d $PWD/files {sftp}\"")).await?;
        Ok(format!("{}@127.0.0.1:{port}", self.ok("/usr/bin/id -un").stdout.trim()))
    }

    pub fn add(&self, name: &str, options: &str) -> CommandOutput {
        self.run(&format!("waybill partner add {name} --format file --file-name '{{key}}.dat' {options}"))
    }

    /// Waits until the host has loaded the bundle.
    pub async fn serves(&self, name: &str) -> anyhow::Result<()> {
        self.processes[0].logs(&format!("the bundle is served bundle=\"{name}\"")).await?;
        Ok(())
    }

    /// Adds a partner, checks it, and sends `content` as `NAME.dat`. Returns the job's explanation.
    pub async fn deliver(&self, name: &str, options: &str) -> anyhow::Result<CommandOutput> {
        self.add(name, options).says(0, &[]);
        self.serves(name).await?;
        self.ok(&format!("waybill partner check {name}"));
        let (job, completed) = self.send(name, name).await?;
        let story = self.ok(&format!("waybill job explain {job} --full"));
        anyhow::ensure!(completed, "{}", story.said);
        Ok(story)
    }

    /// Sends `content`, waits for the end, and returns the job's id and whether it was completed.
    pub async fn send(&self, destination: &str, key: &str) -> anyhow::Result<(String, bool)> {
        let create = format!("waybill job create --destination {destination} --key {key} --file content --json");
        let job = self.ok(&create).json()["job"].as_str().unwrap().to_owned();
        let ended = wait::until("the job's end", async || {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            let state = self.ok(&format!("waybill job explain {job} --json")).json()["state"].take();
            Ok(["Queued", "Running", "Delivering"].iter().all(|open| state != *open).then_some(state == "Completed"))
        });
        ended.await.map(|completed| (job, completed))
    }

    /// Delivers as `deliver` does, and compares the file in the server's folder with `content`.
    pub async fn arrives(&self, name: &str, options: &str) -> anyhow::Result<CommandOutput> {
        let story = self.deliver(name, options).await?;
        self.ok(&format!("/usr/bin/cmp content files/{name}.dat"));
        Ok(story)
    }
}

/// Options of `partner add` for an account at a server with the key `host`.
pub fn at(account: &str, more: &str) -> String {
    format!("--to sftp://{account} --host-key \"$(cat host.pub)\" {more}")
}
