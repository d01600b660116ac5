//! Debian's NATS server with JetStream, for one test.

use std::process::Stdio;

use anyhow::Context;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;

use crate::partner_server::bound_to_the_test;
use crate::services::{TestDirectory, free_port};
use crate::wait;

pub struct NatsServer {
    server: Option<Child>,
    port: u16,
    directory: TestDirectory,
}

impl NatsServer {
    pub async fn start() -> anyhow::Result<Self> {
        let mut server = Self { server: None, port: free_port()?, directory: TestDirectory::new("nats")? };
        server.restart().await?;
        Ok(server)
    }

    pub fn url(&self) -> String {
        format!("nats://waybill:se%40cret@127.0.0.1:{}", self.port)
    }

    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut server) = self.server.take() {
            server.kill().await?;
        }
        Ok(())
    }

    /// Kills it if it runs, and starts it on the same port and files.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.restart_with("-js").await
    }

    pub async fn restart_without_jetstream(&mut self) -> anyhow::Result<()> {
        self.restart_with("-js=false").await
    }

    /// Restarts it without its files, as on a new machine.
    pub async fn restart_empty(&mut self) -> anyhow::Result<()> {
        self.kill().await?;
        self.directory = TestDirectory::new("nats")?;
        self.restart().await
    }

    async fn restart_with(&mut self, jetstream: &str) -> anyhow::Result<()> {
        self.kill().await?;
        let mut command = bound_to_the_test("/usr/sbin/nats-server");
        command.args([
            jetstream,
            "-a",
            "127.0.0.1",
            "--user",
            "waybill",
            "--pass",
            "se@cret",
            "-p",
            &self.port.to_string(),
            "-sd",
        ]);
        self.server = Some(command.arg(self.directory.path()).stderr(Stdio::null()).kill_on_drop(true).spawn()?);
        wait::until("NATS", async || Ok(TcpStream::connect(("127.0.0.1", self.port)).await.ok().map(drop))).await
    }

    /// As `nats stream rm` does.
    pub async fn delete_stream(&self) -> anyhow::Result<()> {
        let mut line = TcpStream::connect(("127.0.0.1", self.port)).await?;
        line.write_all(b"CONNECT {\"user\":\"waybill\",\"pass\":\"se@cret\"}\r\nSUB reply 1\r\nPUB $JS.API.STREAM.DELETE.WAYBILL reply 0\r\n\r\n").await?;
        let mut lines = BufReader::new(line).lines();
        loop {
            let answer = lines.next_line().await?.context("NATS hung up")?;
            if answer.starts_with('{') {
                anyhow::ensure!(answer.contains("\"success\":true"), answer);
                return Ok(());
            }
        }
    }
}
