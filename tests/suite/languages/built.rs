//! One build by each language's builder, with settings that are rarer than the example bundle's, and with wrong ones.

use std::sync::Arc;

use waybill_plugin::{Bundle, CallError};
use waybill_source::Value;

use super::LANGUAGES;
use crate::plugin::fixture::{Batches, Partners, destination};

/// Two columns of every kind of value.
fn few() -> Batches {
    let text = |text: &str| Value::Text(text.to_owned());
    let rows = vec![
        vec![Value::Integer(i64::MIN), text("a;b\tc|d")],
        vec![Value::Boolean(true), Value::Null],
        vec![Value::Boolean(false), Value::Bytes(vec![0, 10, 255])],
        vec![Value::Float(1e-7), text("")],
        vec![Value::Float(1.0), text("\"")],
        vec![Value::Null, Value::Float(123_456_789_012_345_680.0)],
    ];
    Batches::new(&[("id", "text"), ("name", "text")], vec![rows])
}

async fn bundles(partners: &Partners) -> anyhow::Result<Vec<(&'static str, Arc<Bundle>)>> {
    for language in LANGUAGES {
        partners.bundle(&language.name.to_lowercase(), language.builder, language.destination, "")?;
    }
    let loaded = partners.load().await?;
    LANGUAGES
        .iter()
        .map(|language| {
            let bundle = loaded.iter().find(|bundle| bundle.partner == language.name.to_lowercase());
            let bundle = bundle.ok_or_else(|| anyhow::anyhow!("no bundle for {}", language.name))?;
            Ok((language.name, Arc::clone(bundle)))
        })
        .collect()
}

/// The result of a build: the file's bytes and its row count, or how it failed.
async fn build(
    partners: &Partners,
    bundle: &Bundle,
    settings: &[(&str, &str)],
) -> anyhow::Result<Result<(Vec<u8>, u64), CallError>> {
    Ok(match partners.build(bundle, &destination(bundle, settings, few())).await {
        Ok(built) => Ok((built.file.read_at(0, 1 << 20).await?.to_vec(), built.rows)),
        Err(error) => Err(error),
    })
}

#[tokio::test]
#[ignore = "make test-all"]
async fn plg_07_rarer_and_wrong_settings_mean_the_same_in_three_languages() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    let bundles = bundles(&partners).await?;
    let settings: [&[(&str, &str)]; 14] = [
        &[],
        &[
            ("delimiter", ";"),
            ("quote", "always"),
            ("line_ending", "LF"),
            ("null", "NULL"),
            ("true", "J"),
            ("false", "N"),
        ],
        &[("delimiter", "tab"), ("header", "no"), ("columns", "name=Full name, \"id=No, or \"\"number\"\"\"")],
        &[("delimiter", "|"), ("columns", "name")],
        &[("columns", "\n name = Name \n\n id \n"), ("header", "True")],
        &[("parameters", "")],
        // From here on each is refused.
        &[("columns", "street=Street")],
        &[("columns", "=Header")],
        &[("columns", "\"id=No")],
        &[("delimiter", ";;")],
        &[("delimiter", "\u{e9}")],
        &[("line_ending", "cr")],
        &[("header", "perhaps")],
        &[("parameters", "list, since")],
    ];
    for (at, settings) in settings.into_iter().enumerate() {
        let mut first = None;
        for (language, bundle) in &bundles {
            let outcome = build(&partners, bundle, settings).await?;
            assert_eq!(outcome.is_ok(), at < 6, "{language}, {settings:?}: {outcome:?}");
            let first = first.get_or_insert_with(|| outcome.clone());
            match (&outcome, first) {
                (Ok((theirs, rows)), Ok((ours, count))) => {
                    assert_eq!(
                        String::from_utf8_lossy(theirs),
                        String::from_utf8_lossy(ours),
                        "{language}, {settings:?}"
                    );
                    assert_eq!((*rows, *count), (6, 6), "{language}");
                }
                // The messages must be identical, because an operator reads them whatever language the plugin was written in.
                (theirs, ours) => assert_eq!(theirs, ours, "{language}, {settings:?}"),
            }
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "make test-all"]
async fn what_only_rust_offers_is_refused_by_name() -> anyhow::Result<()> {
    let partners = Partners::sharing_the_cache()?;
    for (language, bundle) in bundles(&partners).await?.into_iter().skip(1) {
        let error = build(&partners, &bundle, &[("encoding", "windows-1252")]).await?.expect_err(language).to_string();
        assert!(error.contains("use one of: utf-8") && error.contains("invalid"), "{language}: {error}");
    }
    Ok(())
}
