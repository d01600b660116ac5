//! Keys, logins and the network path to a server: what works, and the cause and exit code of what does not.

use waybill_tests::RealServers;
use waybill_tests::partner_server::{PartnerServer, Product};
use waybill_tests::real_servers::at;
use waybill_tests::services::free_port;

#[tokio::test]
async fn keys_with_passphrases_certificates_and_common_forms_of_host_keys_work() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    servers.ok("PATH=$PROGRAMS; ssh-keygen -q -t ed25519 -a 1 -N 'open sesame' -f locked; cat locked.pub >>authorized
            ssh-keygen -q -t rsa -b 2048 -N '' -f rsa; ssh-keygen -q -t dsa -N '' -f dsa; ssh-keygen -q -s key -I us -n $(id -un) rsa.pub
            chmod 600 key.pub");
    let account = servers.sshd("-h $PWD/rsa -oTrustedUserCAKeys=$PWD/key.pub", "").await?;
    for (login, cause) in [
        ("locked", "`passphrase_file`"),
        ("locked --passphrase-file key", "does not open it"),
        ("key.pub", "a public key"),
        ("rsa", "rejects the login"),
    ] {
        servers.add("no", &at(&account, &format!("--key-file {login}"))).says(4, &[cause]);
    }
    servers.arrives("locked", &at(&account, "--key-file locked --passphrase-file password")).await?;
    let jump = format!(
        "--key-file key --jump {account} --jump-key-file locked --jump-passphrase-file password --jump-host-key \"$(cat host.pub)\""
    );
    servers.arrives("jump", &at(&account, &jump)).await?;
    servers.arrives("signed", &at(&account, "--key-file rsa --certificate-file rsa-cert.pub")).await?;

    let pinned = |account: &str, key: &str| {
        format!("--to sftp://{account} --key-file key --host-key \"$(/usr/bin/ssh-keygen -lf {key}.pub)\"")
    };
    servers.arrives("second-key", &pinned(&account, "rsa")).await?;
    servers.add("no", &pinned(&account, "key")).says(4, &["unknown host key"]);
    servers
        .ok(&format!("/usr/bin/ssh-keyscan -H -t ed25519 -p {} 127.0.0.1 >known", account.rsplit(':').next().unwrap()));
    let known = format!("--to sftp://{account} --key-file key --known-hosts-file known");
    servers.arrives("known", &known).await?;
    servers.ok("echo \"@revoked * $(cat host.pub)\" >>known");
    servers.add("no", &known).says(4, &["no valid key"]);

    servers.ok("/usr/bin/awk '$5 == 2047' /etc/ssh/moduli >moduli");
    let old = "-h $PWD/dsa -oHostKeyAlgorithms=ssh-dss -oModuliFile=$PWD/moduli -oKexAlgorithms=diffie-hellman-group-exchange-sha256";
    let account = servers.sshd(old, "").await?;
    servers.add("no", &pinned(&account, "dsa")).says(4, &["add \"ssh-dss\""]);
    servers.arrives("dsa", &(pinned(&account, "dsa") + " --old-algorithms ssh-dss")).await.map(drop)
}

#[tokio::test]
async fn a_login_that_fails_has_its_true_cause_and_class() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let port = servers.listen("exec PYTHON odd_partner.py PORT host").await?;
    let account = |user| at(&format!("{user}@127.0.0.1:{port}"), "--password-file password");
    servers.arrives("asked", &account("interactive")).await?;
    servers.add("no", &account("code")).says(4, &["One-time code"]);
    servers.add("no", &account("dropped")).says(5, &["ended during the login"]);
    servers.add("no", &account("expired")).says(4, &["has expired", "Call the help desk"]);
    for (command, cause) in
        [("echo Welcome; exec /usr/lib/openssh/sftp-server", "begins: \"Welcome\""), ("exit 1", "ended with status 1")]
    {
        let account = servers.sshd(&format!("-o 'ForceCommand {command}'"), "").await?;
        servers.add("no", &at(&account, "--key-file key")).says(4, &[cause]);
    }
    Ok(())
}

#[tokio::test]
async fn a_server_can_require_a_key_and_a_password_in_either_order() -> anyhow::Result<()> {
    let (mut servers, model) = (RealServers::start(&[]).await?, PartnerServer::start(Product::ProFtpd).await?);
    let own = model.files().parent().unwrap().display();
    servers.ok(&format!(
        "PATH=$PROGRAMS; cp {own}/host_key.pub host.pub; cp {own}/password .; ssh-keygen -ef key.pub >authorized"
    ));
    for (name, methods) in [("a", "publickey+password"), ("b", "password+publickey")] {
        let port = servers.listen(&format!(
            "/usr/bin/sed 's/^Port .*/Port PORT/; s/Methods password/Methods {methods}/' {own}/proftpd.conf >{name}.conf
             echo SFTPAuthorizedUserKeys file:$PWD/authorized >>{name}.conf; exec /usr/sbin/proftpd -nq -c $PWD/{name}.conf")).await?;
        let account = format!("{}@127.0.0.1:{port}", model.reach().user);
        servers.add(name, &at(&account, "--key-file key")).says(4, &["password"]);
        servers.deliver(name, &at(&account, "--key-file key --password-file password")).await?;
        servers.ok(&format!("/usr/bin/cmp content {own}/files/{name}.dat"));
    }
    Ok(())
}

#[tokio::test]
async fn proxies_and_jump_hosts_are_used_and_named_when_they_refuse() -> anyhow::Result<()> {
    let mut servers = RealServers::start(&[]).await?;
    let (account, nobody) = (servers.sshd("", "").await?, format!("x@127.0.0.1:{}", free_port()?));
    servers.ok("echo secret >password");
    for (scheme, command) in [
        ("socks5", "exec $PROGRAMS/microsocks -i 127.0.0.1 -p PORT -u us -P secret"),
        (
            "http",
            r"printf 'Port PORT\nListen 127.0.0.1\nBasicAuth us secret\n' >proxy; exec $PROGRAMS/tinyproxy -dc proxy",
        ),
    ] {
        let proxy = format!(
            "--key-file key --proxy {scheme}://us@127.0.0.1:{} --proxy-password-file password",
            servers.listen(command).await?
        );
        servers.add("no", &at(&account, &proxy.replace("us@", "them@"))).says(4, &["the proxy 127.0.0.1"]);
        servers.add("no", &at(&nobody, &proxy)).says(5, &["the proxy 127.0.0.1"]);
        servers.arrives(scheme, &at(&account, &proxy)).await?;
    }
    let closed = servers.sshd("-oAllowTcpForwarding=no", "").await?;
    let through = |jump: &str, key| {
        format!("--key-file key --jump {jump} --jump-key-file key --jump-host-key \"$(cat {key}.pub)\"")
    };
    servers
        .add("no", &at(&account, &through(&closed, "key")))
        .says(4, &["the jump host 127.0.0.1", "unknown host key"]);
    servers.add("no", &at(&account, &through(&closed, "host"))).says(4, &["forbids forwarding"]);
    servers.add("no", &at(&nobody, &through(&account, "host"))).says(5, &["jump host", "ConnectFailed"]);
    Ok(())
}
