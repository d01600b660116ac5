//! OpenTelemetry's standard variables.

use std::collections::BTreeSet;

use waybill_tests::SftpPartner;
use waybill_tests::api_host::{documents, listen, receiver};
use waybill_tests::sftp_partner::KEEPS;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_switches_of_opentelemetry_work_or_are_named_as_ignored() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let ((collector, address), api) = (receiver(&acme).await?, listen(&acme, "api.toml", "")?);
    let cases: [(&str, &str, &[&str]); 4] = [
        ("disabled", "OTEL_SDK_DISABLED=TRUE", &[]),
        ("none", "OTEL_TRACES_EXPORTER=none", &[]),
        ("zipkin", "OTEL_TRACES_EXPORTER=zipkin", &["TRACES_EXPORTER"]),
        (
            "exported",
            "OTEL_EXPORTER_OTLP_PROTOCOL=grpc OTEL_EXPORTER_OTLP_COMPRESSION=gzip OTEL_EXPORTER_OTLP_CLIENT_KEY=hush \
             OTEL_TRACES_SAMPLER=parentbased_always_on OTEL_LOGS_EXPORTER=none",
            &["EXPORTER_OTLP_CLIENT_KEY", "EXPORTER_OTLP_COMPRESSION", "EXPORTER_OTLP_PROTOCOL"],
        ),
    ];
    let warning = regex::Regex::new(r"OTEL_(\w+) is ignored")?;
    for (service, variables, ignored) in cases {
        let host = acme.start(&format!(
            "OTEL_EXPORTER_OTLP_ENDPOINT={address} OTEL_RESOURCE_ATTRIBUTES=team=a,service.name={service} {variables} \
             exec waybill serve --roles api --config api.toml"
        ))?;
        host.logs("listening on").await?;
        api.get("/v1/me").is(200, &[]);
        let log = host.log();
        assert_eq!(warning.captures_iter(&log).map(|found| found[1].to_owned()).collect::<Vec<_>>(), ignored);
        assert!(!log.contains("hush"));
        // A host sends its last spans before it ends.
        host.stop();
    }
    let spans = documents(&collector);
    let services: BTreeSet<_> = spans.iter().filter_map(|span| span["resource"]["service.name"].as_str()).collect();
    assert_eq!(services, BTreeSet::from(["exported"]));
    Ok(())
}
