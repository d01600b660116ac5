//! A bank's statements also contain entries that are not about our files. Only a proven return is applied, and no return is
//! ignored.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::returns::{ach_return, bank, entries};
use super::{MANIFEST, answer, revise};

/// Each entry has its direction, family, sub-family and amount, and then any id and details.
pub(super) fn notification(entries: &[&str]) -> String {
    let entries = entries.iter().map(|entry| {
        let mut words = entry.split(' ');
        let [direction, family, sub_family, amount, id, more] =
            std::array::from_fn(|_| words.next().unwrap_or_default());
        let details = format!("<NtryDtls><TxDtls><Refs><EndToEndId>{id}</EndToEndId></Refs>{more}</TxDtls></NtryDtls>");
        format!(
            "<Ntry><Amt Ccy='USD'>{amount}</Amt><CdtDbtInd>{direction}</CdtDbtInd><BkTxCd><Domn><Fmly><Cd>{family}</Cd>\
             <SubFmlyCd>{sub_family}</SubFmlyCd></Fmly></Domn></BkTxCd>{}</Ntry>",
            if id.is_empty() { "" } else { &details }
        )
    });
    let entries = entries.collect::<Vec<_>>().concat();
    format!("<Document><BkToCstmrDbtCdtNtfctn><Ntfctn>{entries}</Ntfctn></BkToCstmrDbtCdtNtfctn></Document>")
}

const RETURNED_DEBIT: &str = "DBIT IDDT UPDD 19.90 R-1001 <RtrInf><Rsn><Cd>MD06</Cd></Rsn></RtrInf>";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn in_a_banks_ordinary_statement_only_a_possible_return_of_our_payment_needs_attention() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "sepa", "pain.001.xml.j2", "once")?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let month = [
        "DBIT ICDT ESCT 10.00 R-1001",
        "DBIT ICDT SALA 52000",
        "CRDT RCDT ESCT 75 R-1002",
        "CRDT RCDT ESCT 10 NOTPROVIDED",
        "CRDT IDDT ESDD 20 R-1002",
        "DBIT IDDT UPDD 35",
        RETURNED_DEBIT,
        "CRDT ICDT RRTN 17.50 R-1002 <AmtDtls><InstdAmt><Amt>20</Amt></InstdAmt></AmtDtls>",
    ];
    let first = answer(&acme, "return-1.xml", notification(&month)).await?;
    assert_eq!(acme.count("answers WHERE needs_person"), 0);
    acme.run("waybill job answers first").says(0, &["R-1002", "17.50 USD of an original 20"]).omits(&["R-1001"]);

    let id = answer(&acme, "return-2.xml", notification(&["CRDT ICDT RRTN 7.50 R-1001"])).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["amount differs", "7.50 USD; we sent 10.00 USD"]);
    acme.ok("waybill job give-up first --rows written-off --reason 'paid by check'");
    acme.ok(&format!("waybill answer tie {id} --job first --reason 'the rest were charges'"));

    // A wrong setting hides both returns until it is removed. Neither the write-off nor the manual match may be lost.
    revise(&acme, "account =", "row_id = 'instruction'\naccount =").await?;
    revise(&acme, "row_id = 'instruction'", "").await?;
    acme.ok(&format!("for id in {first} {id}; do waybill answer dismiss $id --reason compared; done"));
    acme.ok("waybill job retry first --reason corrected");
    acme.delivered("second").await?;
    let second = String::from_utf8(acme.server.read("/second.csv").unwrap())?;
    assert_eq!(["R-1001", "R-1002"].map(|id| second.contains(id)), [true, false]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_general_reader_with_the_settings_for_a_banks_returns_is_refused() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let manifest = acme.read(MANIFEST)?;
    for (general, records, reader) in
        [("xml", "Document/*/*/Ntry/NtryDtls/TxDtls", "camt054"), ("fixed-width", "799", "nacha")]
    {
        let answers = format!(
            "[answers]\nbuiltin = '{general}'\nname = 'out/*'\nperiod_seconds = 60\noptions.refused_records = '{records}'"
        );
        std::fs::write(acme.path(MANIFEST), format!("{manifest}\n{answers}"))?;
        acme.run("waybill config check").says(4, &["other people's", &format!("builtin = \"{reader}\"")]);
    }
    Ok(())
}

/// The bank replaces our trace numbers with its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_return_with_the_banks_own_trace_number_is_matched_unless_it_fits_two_payments() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "nacha", "ach.txt.j2", "once")?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let is_returned = |id| acme.ok(&format!("waybill row find {id}")).stdout.contains("returned it");
    let lines = |file: String| file.split_inclusive('\n').map(str::to_owned).collect::<Vec<_>>();

    let mut rejected = lines(ach_return(2).replace("\n621", "\n622").replace("021000020004711", "REJ060300004711"));
    rejected.remove(3);
    answer(&acme, "return-rejected", rejected.concat()).await?;
    let open = acme.count("answers WHERE needs_person");
    // Another system's entry has no id.
    let mut mixed = lines(ach_return(2));
    mixed.insert(2, lines(ach_return(900).replace("R-1001", "      "))[2..4].concat());
    answer(&acme, "return-mixed", mixed.concat()).await?;
    answer(&acme, "return-1", ach_return(701)).await?;
    assert_eq!((open, is_returned("R-1002"), is_returned("R-1001")), (1, true, true));

    acme.ok("waybill job retry first --reason corrected");
    acme.delivered("second").await?;
    let id = answer(&acme, "return-2", ach_return(702)).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["091000010000702, R-1001", "same answer before"]);
    acme.ok(&format!(
        "waybill answer tie {id} --job second --reason asked; waybill job retry second --reason corrected"
    ));
    assert_eq!(entries(&acme, "third").await?, ["R-1001 005"]);
    Ok(())
}
