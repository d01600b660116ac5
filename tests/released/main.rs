//! A program outside this repository that was written against the latest release still compiles.
//!
//! The file in `callers/` uses every path, signature, field, variant and trait that the release exported. The compiler
//! is the judge, and nothing of it runs. `plugins/sdk/tests/released.rs` does this for `waybill-guest`.
#![cfg(test)]

#[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "generated code that is never run")]
mod version_0_7_0 {
    include!("callers/waybill-0.7.0.rs");
}

/// Each line has a schema's name and its properties, which show whether the name has passed to another type.
#[test]
fn the_openapi_document_keeps_the_names_of_its_released_schemas() {
    let document: serde_json::Value = include_str!("../../docs/openapi.json").parse().unwrap();
    let released: Vec<_> = include_str!("openapi-schemas.txt").lines().collect();
    let is_lost = |line: &&&str| {
        let mut words = line.split(' ');
        let schema = document.pointer(&format!("/components/schemas/{}", words.next().unwrap()));
        schema.is_none_or(|schema| words.any(|property| schema["properties"].get(property).is_none()))
    };
    let lost: Vec<_> = released.iter().filter(is_lost).collect();
    assert!(lost.is_empty() && released.len() > 100, "generated clients use {lost:#?}; add #[schemars(rename)]");
}
