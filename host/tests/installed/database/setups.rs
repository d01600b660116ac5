//! Typical production set-ups of PostgreSQL: an owner who is not a superuser, passwords, TLS, a connection pooler.

use rustix::process::Signal;
use waybill_tests::certificates::Authority;
use waybill_tests::installation::ROWS;
use waybill_tests::services::free_port;
use waybill_tests::{Database, Installation, Process, released_dump, wait};

/// A cluster on loopback that asks for passwords. The role `boss` owns the database `ours`, and the CA certificate is in `ca`.
struct Cluster {
    server: Process,
    installation: Installation,
    port: u16,
    /// A command prefix that runs a server as an unprivileged user, because the servers refuse to run as root.
    as_server: &'static str,
}

impl Cluster {
    async fn start() -> anyhow::Result<Self> {
        let (mut installation, port, authority) = (Installation::new()?, free_port()?, Authority::new("ours")?);
        let identity = authority.signed(&["localhost"])?;
        installation.ok(&format!(
            "echo '{}' >ca; echo '{}' >wrong; echo '{}{}' >pem",
            authority.pem(),
            Authority::new("theirs")?.pem(),
            identity.pem(),
            identity.key_pem()
        ));
        // Use the PostgreSQL version that the other tests run on.
        let programs: String = sqlx::query_scalar("SELECT setting FROM pg_config() WHERE name = 'BINDIR'")
            .fetch_one(&Database::empty("UTF8").await?.admin().await?)
            .await?;
        let as_server = if rustix::process::geteuid().is_root() {
            "/usr/bin/setpriv --reuid nobody --regid nogroup --clear-groups"
        } else {
            ""
        };
        let server = installation.start(&format!(
            "mkdir -m 777 pg; {as_server} {programs}/initdb -N -E UTF8 -U top --auth-local trust --auth-host scram-sha-256 pg/data
             {as_server} /usr/bin/install -m 600 pem pg/data/server.key; cp pem pg/data/server.crt
             exec {as_server} {programs}/postgres -D pg/data -k $PWD/pg -h 127.0.0.1 -p {port} -F -l -c log_statement=ddl"
        ))?;
        server.logs("ready to accept").await?;
        installation.ok(&format!("psql -h $PWD/pg -p {port} -U top postgres -c \"CREATE ROLE boss LOGIN CREATEROLE PASSWORD 'a+b'\" -c 'CREATE DATABASE ours OWNER boss'"));
        installation.environment = vec![
            ("DB", format!("postgres://boss@localhost:{port}/ours?password=a+b")),
            ("WAYBILL_AS", "rosa".to_owned()),
        ];
        installation.ok("waybill migrate --admin-url $DB --passwords logins; cp logins first; waybill migrate --admin-url $DB --passwords logins");
        Ok(Self { server, installation, port, as_server })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.server.end_with(Signal::INT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_database_owner_can_set_up_the_roles_and_urls_are_interpreted_as_psql_interprets_them() -> anyhow::Result<()>
{
    let Cluster { installation, port, server, .. } = &Box::pin(Cluster::start()).await?;
    let logins = installation.read("logins")?;
    assert!(logins == installation.read("first")? && logins.lines().count() == 7);
    assert!(logins.lines().all(|line| !server.log().contains(line.split_once('=').unwrap().1)));
    assert!(server.log().contains("GRANT waybill_owner TO boss") && !server.log().contains("TO CURRENT_USER"));
    installation
        .run(&format!("waybill migrate --admin-url 'postgres://boss@localhost:{port}/postgres?password=a+b'"))
        .says(1, &["waybill_owner", "must own"]);
    // Only a superuser can compare the stored passwords without logging in, so both kinds of user are tried.
    installation.ok(&format!("psql -h $PWD/pg -p {port} -U top postgres -c 'CREATE DATABASE staging OWNER boss'"));
    for url in ["${DB/ours/staging}".to_owned(), format!("\"postgres://top@localhost:{port}/staging?host=$PWD/pg\"")] {
        installation
            .run(&format!("waybill migrate --admin-url {url} --passwords second"))
            .says(1, &["lock out", "ours"]);
        installation
            .ok(&format!("[ ! -e second ]; waybill migrate --admin-url {url} --passwords logins"))
            .omits(&["shares"]);
    }
    // This password has characters that must be escaped in an SQL literal.
    let plain = r#"export WAYBILL_PASSWORD_API="o'k\ay"; echo $DB >admin"#;
    installation.ok(&format!(
        "{plain}; WAYBILL_ADMIN_URL_FILE=admin waybill migrate --passwords-from-env --plain-passwords
         WAYBILL_DATABASE_URL=postgres://localhost:{port}/ours waybill token create rosa --role reader --all-tenants"
    ));
    assert!(server.log().contains(r"ALTER ROLE waybill_api PASSWORD E'o''k\\ay'"));
    installation.ok(". ./logins; umask 077; echo \"*:*:*:waybill_reader:$WAYBILL_PASSWORD_READER\" >.pgpass");
    let url = |host: &str, parameters: &str| format!("'postgres://{host}:{port}/ours?{parameters}'");
    let one_is_down = format!("127.0.0.1:{},localhost", free_port()?);
    for (host, parameters, connects) in [
        ("localhost", "sslmode=require&connect_timeout=9", true),
        ("localhost", "sslmode=require&sslrootcert=wrong", false),
        ("127.0.0.1", "sslmode=require&sslrootcert=ca", true),
        ("127.0.0.1", "sslmode=verify-ca&sslrootcert=ca", true),
        ("127.0.0.1", "sslmode=verify-full&sslrootcert=ca", false),
        ("localhost", "sslmode=verify-full&sslrootcert=ca", true),
        ("localhost", "sslmode=verify-full&sslrootcert=wrong", false),
        ("localhost", "sslmode=verify-full&sslrootcert=missing", false),
        ("localhost", "sslmode=require&sslrootcert=ca&channel_binding=require", true),
        ("localhost", "sslmode=require&sslrootcert=wrong&channel_binding=require", false),
        (one_is_down.as_str(), "target_session_attrs=read-write", true),
    ] {
        let url = url(host, parameters);
        assert_eq!(
            installation.run(&format!("psql -U waybill_reader {url} -c SELECT")).code == Some(0),
            connects,
            "{url}"
        );
        let query = installation.run(&format!("rm -rf partners; mkdir -p out; SSL_CERT_FILE=ca DB={url}'&user=waybill_reader' waybill partner add acme --to out {ROWS}"));
        assert_eq!(query.code, Some(if connects { 0 } else { 4 }), "{url}: {}", query.said);
        if parameters.contains("wrong") {
            query.says(4, &["does not trust", "sslrootcert"]).omits(&["credentials"]);
        }
        // If `sslrootcert` names a CA, the system's trusted certificates are ignored.
        installation
            .run(&format!("SSL_CERT_FILE=ca WAYBILL_DATABASE_URL={url} waybill tenant list"))
            .says((!connects).into(), if connects { &[] } else { &["sslrootcert"] });
    }
    // A query's connection can use channel binding, which needs TLS but no CA certificate.
    let bound = |url: &str| format!("rm -rf partners; DB={url} waybill partner add acme --to out {ROWS}");
    installation.ok(&bound(&url("localhost", "sslmode=require&channel_binding=require&user=waybill_reader")));
    installation
        .run(&bound(&url("localhost", "sslmode=disable&channel_binding=require&user=waybill_reader")))
        .says(4, &["`channel_binding`"]);
    let list = |parameters: &str| format!("WAYBILL_DATABASE_URL={} waybill tenant list", url("localhost", parameters));
    installation.ok(&format!("SSL_CERT_FILE=ca {}", list("sslrootcert=system")));
    installation.run(&list("sslrootcert=system")).says(1, &["sslrootcert"]);
    for (name, value) in [
        ("channel_binding", "require"),
        ("sslpassword", "hush"),
        ("sslmod", "hush"),
        ("port", "1,hush"),
        ("target_session_attrs", "standby"),
        ("sslrootcert", "ca"),
    ] {
        assert!(
            !installation.run(&list(&format!("{name}={value}"))).says(1, &[&format!("`{name}`")]).said.contains("hush")
        );
    }

    installation.ok(&format!(
        "psql -h $PWD/pg -p {port} -U top postgres -c \"ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'\" \
             -c \"ALTER SYSTEM SET ssl_ciphers = 'ECDHE-ECDSA-AES128-SHA256'\" -c 'SELECT pg_reload_conf()'"
    ));
    server.logs("\"ssl_ciphers\" changed").await?;
    installation
        .run(&bound(&url("localhost", "sslmode=require&user=waybill_reader")))
        .says(4, &["QueryRefused", "no TLS", "CBC"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_running_host_connects_with_renewed_certificate_files() -> anyhow::Result<()> {
    let Cluster { installation, port, server, .. } = &Box::pin(Cluster::start()).await?;
    let waybill = format!(
        "set -a; . ./logins; WAYBILL_DATABASE_URL='postgres://localhost:{port}/ours?sslmode=verify-full&sslrootcert=ca' exec waybill"
    );
    installation.ok(&format!("mkdir out; waybill partner add acme --to out {ROWS} --no-check"));
    let host = installation.start(&format!("{waybill} serve"))?;
    host.logs("the bundle is served").await?;

    let authority = Authority::new("renewed")?;
    let identity = authority.signed(&["localhost"])?;
    std::fs::write(installation.path("ca"), authority.pem())?;
    for file in ["pg/data/server.key", "pg/data/server.crt"] {
        std::fs::write(installation.path(file), format!("{}{}", identity.pem(), identity.key_pem()))?;
    }
    let psql = format!("psql -h $PWD/pg -p {port} -U top postgres -Atc");
    installation.ok(&format!("{psql} 'SELECT pg_reload_conf()'"));
    server.logs("reloading configuration").await?;
    let sessions = "FROM pg_stat_activity WHERE usename = 'waybill_worker'";
    installation.ok(&format!("{psql} \"SELECT pg_terminate_backend(pid, 60000) {sessions}\""));
    wait::until("the worker to log in again", || async {
        Ok((installation.ok(&format!("{psql} \"SELECT count(*) {sessions}\"")).stdout.trim() != "0").then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_database_owner_can_upgrade_each_released_database_to_the_schema_of_a_new_one() -> anyhow::Result<()> {
    let Cluster { installation, port, .. } = &Box::pin(Cluster::start()).await?;
    let as_superuser = format!("psql -q -v ON_ERROR_STOP=1 -h $PWD/pg -p {port} -U top");
    for minor in 1..=6 {
        let (name, dump) = (format!("released_{minor}"), released_dump(&format!("0.{minor}.0")));
        let url = format!("${{DB/ours/{name}}}");
        installation.ok(&format!(
            "{as_superuser} postgres -c 'CREATE DATABASE {name} OWNER boss' -c 'REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC'
             {dump} | {as_superuser} {name}; waybill migrate --admin-url {url}"
        ));
        installation.has_same_schema(&url, "$DB");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pooler_works_in_session_mode_and_is_refused_with_an_explanation_in_transaction_mode() -> anyhow::Result<()> {
    let (Cluster { installation, port, as_server, .. }, pooled) = (&Box::pin(Cluster::start()).await?, free_port()?);
    let behind = format!("host=127.0.0.1 port={port} dbname=ours");
    std::fs::write(
        installation.path("pooler.ini"),
        format!(
            "[databases]\nsessions = {behind}\ntransactions = {behind} pool_mode=transaction pool_size=1\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {pooled}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n"
        ),
    )?;
    let pooler = installation.start(&format!(
        r#"sed -E 's/.*_(.*)=(.*)/"waybill_\L\1" "\2"/' logins >users; echo '"boss" "a+b"' >>users; exec {as_server} /usr/sbin/pgbouncer pooler.ini"#
    ))?;
    pooler.logs("process up").await?;
    // A tenant's database may be behind either kind. This one has a single connection for all its clients.
    let tenant = |name| format!("postgres://boss:a+b@127.0.0.1:{pooled}/{name}");
    installation.ok("psql $DB -c \"CREATE TYPE mood AS ENUM ('glad'); CREATE SEQUENCE counter\"; mkdir out");
    for (name, pool, sql) in [
        ("acme", "transactions", "1"),
        ("typed", "transactions", "'glad'::mood"),
        ("writes", "sessions", "nextval('counter')"),
    ] {
        installation.ok(&format!("echo {} >{name}.url; waybill partner add {name} --to out --from-file {name}.url --all-rows --sql \"SELECT {sql} AS a\" --no-check", tenant(pool)));
    }
    let through =
        |name| format!("set -a; . ./logins; WAYBILL_DATABASE_URL=postgres://127.0.0.1:{pooled}/{name} exec waybill");
    installation.run(&format!("{} serve", through("transactions"))).says(1, &["PgBouncer", "pool_mode = session"]);
    let host = installation.start(&format!("{} serve", through("sessions")))?;
    for name in ["acme", "typed", "writes"] {
        host.logs(&format!("the bundle is served bundle=\"{name}\"")).await?;
    }
    let create = format!("{} job create --wait --destination", through("sessions"));
    installation.ok(&format!("for name in acme typed acme typed acme acme; do ({create} $name) & done; wait"));
    let files = installation.ok("cat out/*").stdout;
    assert_eq!((files.matches("a\r\n1\r\n").count(), files.matches("glad").count()), (4, 2));
    installation.ok(&format!("{create} acme"));
    let inherited = "-c 'SHOW statement_timeout' -c 'SHOW transaction_read_only' -c 'TABLE pg_prepared_statements'";
    assert_eq!(installation.ok(&format!("psql {} -At {inherited}", tenant("transactions"))).stdout, "0\noff\n");
    installation.run(&format!("{create} writes")).says(4, &["read-only"]);
    Ok(())
}
