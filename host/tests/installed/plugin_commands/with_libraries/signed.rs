//! The examples that sign their requests. moto verifies one, and `http-message-signatures` and `PyJWT` verify the other.

use waybill_tests::bundle_directory::wrong;
use waybill_tests::files::copy;
use waybill_tests::object_store::{ACCESS_KEY, BUCKET, SECRET_KEY};
use waybill_tests::{Moto, SftpPartner, extra_tool, repository};

const ADDRESS: &str = "https://api.acme.example";
const FILE: &str = "number,customer\r\n1,Ann\r\n";

/// Builds and tests an example, and installs it with its example of a destination. Returns the path of that too.
async fn installed(name: &str) -> anyhow::Result<(SftpPartner, String)> {
    let bundle = super::built(name)?;
    let (code, report) = bundle.report(&[])?;
    assert_eq!((code, wrong(&report)), (Some(0), Vec::new()));
    let acme = SftpPartner::new(&[]).await?;
    acme.ok("rm -r partners/acme");
    copy(&bundle.path(), &acme.path(&format!("partners/{name}")))?;
    let destinations = format!("partners/{name}/destinations.toml");
    std::fs::write(acme.path(&destinations), bundle.read("destinations.example.toml")?)?;
    acme.edit(&destinations, "/etc/waybill/keys", "../..");
    acme.edit(&destinations, "SHOP_URL", "DB");
    acme.edit(&destinations, "FROM orders", "FROM (VALUES (1, 'Ann', :tenant::uuid)) t (number, customer, tenant_id)");
    Ok((acme, destinations))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds a plugin: make examples"]
async fn moto_accepts_sigv4_only_with_the_right_key() -> anyhow::Result<()> {
    let (acme, destinations) = installed("sigv4").await?;
    let moto = Moto::start().await?;
    let place = format!("'{}/{BUCKET}'\nca_file = '{}'", moto.url(), moto.ca_file().display());
    acme.edit(&destinations, &format!("{ADDRESS:?}"), &place);
    acme.edit(&destinations, "AKIDEXAMPLE", ACCESS_KEY);
    acme.edit("partners/sigv4/partner.toml", "HEAD /in/{name}", "HEAD /in/{name}?z={key}&a");

    acme.ok("umask 077; echo canary-wrong >acme.secret");
    acme.run("waybill partner check sigv4").says(4, &["403 Forbidden"]).omits(&["canary-wrong"]);
    acme.ok(&format!("echo {SECRET_KEY} >acme.secret; waybill partner check sigv4"));

    let host = acme.serve(&["sigv4"]).await?;
    acme.becomes(&acme.create_at("sigv4", "day"), "Completed").await?;
    assert_eq!(moto.read("orders-day.csv")?, FILE.as_bytes());
    acme.explain("day").omits(&[SECRET_KEY, "Signature="]);
    // Only a signed status request can find this file.
    moto.put("orders-taken.csv", b"theirs")?;
    acme.becomes(&acme.create_at("sigv4", "taken"), "Failed/FinalNameOccupied").await?;
    assert!(!host.log().contains(SECRET_KEY));
    host.stop();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "takes a minute to build and compile: make examples"]
async fn message_signatures_and_both_logins_with_a_jwt_are_verified() -> anyhow::Result<()> {
    const NAME: &str = "http-signatures";
    let (acme, destinations) = installed(NAME).await?;
    let example = acme.read(&destinations)?;
    let google = r#"{"scope": "https://www.googleapis.com/auth/devstorage.read_write", "sub": null}"#;
    let salesforce = r#"{"sub": "exports@example.com", "aud": "https://login.salesforce.com"}"#;
    for (service, claims, algorithm, in_jwt, kind) in [
        ("first", "{}", "ecdsa-p256-sha256", "ES256", "EC -pkeyopt ec_paramgen_curve:P-256"),
        ("google", google, "rsa-sha256", "RS256", "RSA"),
        ("salesforce", salesforce, "rsa-sha256", "RS256", "RSA"),
        ("second", "{}", "rsa-pss-sha512", "PS512", "RSA"),
    ] {
        let new_key = format!("/usr/bin/openssl genpkey -algorithm {kind} -out acme.pem");
        acme.ok(&format!("{new_key} && /usr/bin/openssl pkey -in acme.pem -pubout -out public.pem"));
        let api = acme.start(&format!(
            "exec '{}' -B '{}/tests/examples/signed_api.py' {in_jwt} {service}",
            extra_tool("target/examples/python/bin/python"),
            repository().display()
        ))?;
        api.logs("listening").await?;
        let local = example.replace(ADDRESS, &format!("http://127.0.0.1:{}", acme.read("port")?));
        std::fs::write(
            acme.path(&destinations),
            local.replace("ecdsa-p256-sha256", algorithm).replace("ES256", in_jwt),
        )?;
        acme.edit(&destinations, "jwt_field =", &format!("jwt_claims = '{claims}', jwt_field ="));
        if in_jwt == "RS256" {
            acme.edit(&destinations, "oauth_client = \"alder\"", "");
            acme.edit(&destinations, "client_assertion_type", "grant_type");
            acme.edit(&destinations, "client-assertion-type", "grant-type");
            acme.edit(&destinations, "client_assertion", "assertion");
        }

        let host = acme.serve(&[NAME]).await?;
        // A signed status request settles the delivery whose reply is lost.
        for key in [format!("day-{service}"), format!("lost-{service}")] {
            acme.becomes(&acme.create_at(NAME, &key), "Completed").await.map_err(|error| error.context(api.log()))?;
            assert_eq!(acme.read(&key)?, FILE);
        }
        host.stop();
        assert!(!api.log().contains("refused"), "{}", api.log());

        // The refusal quotes the JWT's signature.
        acme.ok(&new_key);
        acme.run("waybill partner check http-signatures")
            .says(4, &["(InvalidSignatureError: (a secret))", "`request_keys`", "claims", r#"\"iss\": \"alder\""#]);
    }
    acme.edit(&destinations, "jwt_claims = '{}'", "jwt_claims = 'sub=me'");
    acme.run("waybill config check").says(4, &["must be a JSON object"]);
    Ok(())
}
