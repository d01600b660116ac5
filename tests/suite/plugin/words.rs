//! PLG-08: the row values that a plugin was given are masked in its messages, however it emits them.

use waybill_plugin::CallError;
use waybill_source::Value;

use super::fixture::{Batches, Partners, destination};

/// One row of everything that a person may be known by.
fn person() -> Batches {
    let row = vec![
        Value::Text("Canary Quillfeather".to_owned()),
        Value::Integer(46_701_234_567),
        Value::Float(59.329_324),
        Value::Bytes(b"canary@example.com".to_vec()),
        Value::Text("{\"name\": \"Canary\"}".to_owned()),
    ];
    Batches::new(&["text", "integer", "float", "bytes", "json"].map(|of| (of, of)), vec![vec![row]])
}

#[tokio::test]
async fn plg_08_neither_a_failure_nor_a_trap_reveals_the_values_that_a_plugin_was_given() -> anyhow::Result<()> {
    const SAID: &str = "the first row holds (a value) and (a value) and (a value) and (a value) and (a value)";
    let partners = Partners::sharing_the_cache()?;
    partners.bundle("one", "misbehaving-builder", "misbehaving-destination", "")?;
    let bundle = partners.load_only().await?;
    let quiet = destination(&bundle, &[("behaviour", "tell")], person());
    let failed = partners.build(&bundle, &quiet).await.map(|built| built.rows);
    assert!(matches!(&failed, Err(CallError::Failed { text, .. }) if text == SAID), "{failed:?}");
    let loud = destination(&bundle, &[("behaviour", "tell"), ("loudly", "yes")], person());
    let trapped = partners.build(&bundle, &loud).await.map(|built| built.rows);
    assert!(matches!(&trapped, Err(CallError::Trapped { message }) if message.contains(SAID)), "{trapped:?}");
    let said = format!("{trapped:?}");
    for canary in ["Canary", "Quillfeather", "46701234567", "59.329324", "canary@example.com"] {
        assert!(!said.contains(canary), "{canary} is in {said}");
    }
    Ok(())
}
