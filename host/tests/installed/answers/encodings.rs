//! An answer is decoded once, before its reader gets it.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, answer, read_answers, revise};

const DESTINATIONS: &str = "partners/acme/destinations.toml";

/// A partner whose rows have the keys `Łódź`, `Köln` and `Ulm`.
async fn partner(keys: &str, options: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT unnest(ARRAY['Łódź', 'Köln', 'Ulm']) AS id");
    acme.edit(DESTINATIONS, "all_rows = true", "all_rows = true\nrow_key = ['id']\nsend = 'once'");
    read_answers(&acme, &format!("name = 'out/*'\n{keys}"), options).map(|()| acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn bytes_that_do_not_fit_need_attention_until_the_encoding_is_set() -> anyhow::Result<()> {
    let acme = partner("builtin = 'csv'\nunnamed_rows = 'accepted'", BY_FILE).await?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let id = answer(&acme, "one", &b"file,row,result,reason\nfirst,\xa3\xf3d\xbc,refused,zamkni\xeate\n"[..]).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["not valid UTF-8 at byte 29", "encoding = "]);
    acme.run("waybill status").says(4, &["out/one"]);

    revise(&acme, "builtin = 'csv'\nunnamed", "builtin = 'csv'\nencoding = 'latin2'\nunnamed").await?;
    acme.until("waybill row find Łódź", "zamknięte").await?;
    // The partner has moved to UTF-8.
    answer(&acme, "two", "file,row,result,reason\nfirst,Köln,refused,gelöscht\n").await?;
    acme.until("waybill row find Köln", "gelöscht").await?;
    let packed = answer(&acme, "three", &b"\x1f\x8b\x08\0\0\0\0\0"[..]).await?;
    acme.run(&format!("waybill answer show {packed}")).says(0, &["set `unpack`"]);

    // A stored answer keeps its result when it can no longer be decoded.
    revise(&acme, "encoding = 'latin2'\n", "").await?;
    acme.run("waybill row find Łódź").says(0, &["zamknięte"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bank_is_read_by_its_declaration_and_also_if_that_is_wrong() -> anyhow::Result<()> {
    let acme = partner("builtin = 'pain002'", "").await?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    for (declared, key, reason, (row, shown)) in [
        ("ISO-8859-2", &b"\xa3\xf3d\xbc"[..], &b"zamkni\xeate"[..], ("Łódź", "zamknięte")),
        ("UTF-8", b"K\xf6ln", b"gel\xf6scht", ("Köln", "gelöscht")),
    ] {
        let head = format!(
            "<?xml version='1.0' encoding='{declared}'?><Document><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
             <OrgnlMsgId>first</OrgnlMsgId></OrgnlGrpInfAndSts><TxInfAndSts><OrgnlEndToEndId>"
        );
        let status = b"</OrgnlEndToEndId><TxSts>RJCT</TxSts><StsRsnInf><AddtlInf>";
        let end = b"</AddtlInf></StsRsnInf></TxInfAndSts></CstmrPmtStsRpt></Document>";
        answer(&acme, declared, [head.as_bytes(), key, status, reason, end].concat()).await?;
        acme.until(&format!("waybill row find {row}"), shown).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn positions_count_the_bytes_that_the_partner_wrote() -> anyhow::Result<()> {
    let options = "refused_records = 'E'\ntrailer = 'none'\npositions = 'bytes'\nrow_fields = '6-9'\n\
        delivery_field = '10-14'\nreason_fields = '15-30'";
    let acme = partner("builtin = 'fixed-width'\nencoding = 'shift_jis'", options).await?;
    acme.run("waybill config check").says(4, &["characters of several bytes"]);
    acme.edit(super::MANIFEST, "shift_jis", "windows-1252");
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    answer(&acme, "one", &b"E\xc4\xd6\xdc\xdfK\xf6lnfirstgel\xf6scht\n"[..]).await?;
    acme.until("waybill row find Köln", "gelöscht").await?;
    answer(&acme, "two", "\u{feff}EÄÖUlm firstvoll\n").await?;
    acme.until("waybill row find Ulm", "voll").await.map(drop)
}
