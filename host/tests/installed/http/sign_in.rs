//! Sign-in with the claims that common providers document, and what a host says when it fails.

use waybill_tests::api_host::listen;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Process, SftpPartner, extra_tool};

const RULES: &str = "access = [
    { claim = 'realm_access.roles', value = 'desk', roles = ['operator'], tenants = ['*'] },
    { claim = 'roles', value = 'Desk', roles = ['replacer'], tenants = ['*'] },
    { claim = 'groups', value = 'desk', roles = ['creator'], tenants = ['*'] },
    { claim = 'hd', value = 'example.com', roles = ['downloader'], tenants = ['*'] },
    { claim = 'email', value = 'boss@example.com', roles = ['reconciler'], tenants = ['*'] },
]";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_claims_of_common_providers_give_roles_and_a_refusal_shows_the_claims_received() -> anyhow::Result<()> {
    let (acme, port) = (SftpPartner::new(&[KEEPS]).await?, free_port()?);
    acme.ok("echo 'a secret+/' >secret");
    let oidc = format!(
        "public_url = 'URL'\n[http.oidc]\nissuer = 'http://127.0.0.1:{port}'\nclient_id = 'waybill'\nsecret_file = 'secret'\n{RULES}"
    );
    let (admin, tools) = (listen(&acme, "api.toml", &oidc)?, extra_tool("target/tools/node"));
    let (url, token) = (admin.url, admin.token);
    let provider = acme.start(&format!("exec {tools}/node {tools}/provider.js {port} {url}/login/callback"))?;
    provider.logs("ready").await?;
    // The host is no proxy, so a sign-in would fail if requests to loopback obeyed this variable.
    let serve = async || -> anyhow::Result<Process> {
        let host = acme.start(&format!("HTTP_PROXY={url} exec waybill serve --roles api --config api.toml"))?;
        host.logs("listening on").await?;
        Ok(host)
    };
    let sign_in = |name: &str| {
        acme.ok(&format!(
            "rm -f jar; go() {{ curl -sL -b jar -c jar -o page -w '%{{url_effective}}' \"$@\"; }}
             go -d prompt=consent $(go -d 'prompt=login&login={name}&password=x' $(go {url}/login)) >last; cat page"
        ))
    };
    let roles = |name: &str| -> anyhow::Result<Vec<String>> {
        sign_in(name);
        let me = acme.ok(&format!("curl -sf -b jar {url}/v1/me")).stdout;
        let mut roles: Vec<_> =
            regex::Regex::new(r#""role":"(\w+)""#)?.captures_iter(&me).map(|found| found[1].to_owned()).collect();
        roles.sort();
        Ok(roles)
    };

    let host = serve().await?;
    assert_eq!(roles("keycloak")?, ["operator"]);
    assert_eq!(roles("entra")?, ["replacer"]);
    assert_eq!(roles("okta")?, ["creator"]);
    assert_eq!(roles("emptied")?, ["creator"]);
    assert_eq!(roles("google")?, ["downloader", "reconciler"]);
    let came = "hasgroups, iat, iss, nonce, roles, sub, xms_edov. The provider omitted";
    sign_in("overage").says(0, &["o@example.com", came, "Guest"]);
    host.logs(came).await?;
    assert!(!host.log().contains("Guest"));
    sign_in("unverified").says(0, &["name_claim", "email_verified", "xms_edov"]);

    acme.ok("echo >down");
    sign_in("keycloak").says(0, &["did not confirm"]);
    host.logs("userinfo = false").await?;
    assert!(host.log().contains("401 Unauthorized"));
    host.stop();
    acme.edit("api.toml", "client_id =", "userinfo = false\nclient_id =");
    let host = serve().await?;
    assert_eq!(roles("keycloak")?, ["operator"]);

    // Once the provider is required, the sign-ins that did not go through it end, and programs keep their tokens.
    acme.ok(&format!(
        "curl -sf -c by-token -d token={token} {url}/login/token; curl -sf -c by-link $(waybill console)"
    ));
    let (link, header) = (acme.ok("waybill console").stdout, format!("-H 'Authorization: Bearer {token}'"));
    let answers = |who: &str| {
        let page = acme.ok(&format!("curl -s {who} {url}/")).stdout;
        (!page.contains("id=\"sign-in\""), acme.run(&format!("curl -sf {who} {url}/v1/me")).stdout.contains("role"))
    };
    let all = ["-b jar", "-b by-token", "-b by-link", header.as_str()];
    assert_eq!(all.map(answers), [(true, true); 4]);
    host.stop();
    acme.edit("api.toml", "client_id =", "required = true\nclient_id =");
    let host = serve().await?;
    assert_eq!(all.map(answers), [(true, true), (false, false), (false, false), (false, true)]);
    acme.ok(&format!("curl -s {url}/")).says(0, &["your company"]).omits(&["/login/token"]);
    for refused in [format!("-d token={token} {url}/login/token"), format!("'{}'", link.trim())] {
        acme.ok(&format!("curl -si {refused}")).says(0, &["403", "cannot sign in"]).omits(&["set-cookie"]);
    }
    host.stop();

    acme.ok("echo expired >secret");
    let host = serve().await?;
    sign_in("keycloak").says(0, &["did not confirm"]);
    host.logs("401 Unauthorized: invalid_client client authentication failed").await?;
    Ok(())
}
