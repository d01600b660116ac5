use super::*;
use crate::check::proof::TrialResult;

const OPENSSH: &str = "SSH-2.0-OpenSSH_9.2";
const OTHER: &str = "SSH-2.0-Other";

fn shown(shown: bool) -> TrialResult {
    let seen = if shown { "answered yes; it was seen" } else { "answered no; nothing happened" };
    TrialResult { shown, seen: seen.to_owned(), code: (!shown).then_some(4) }
}

fn proof(kept_names: &[&str]) -> ServerProof {
    let kept = |name: &str| shown(kept_names.contains(&name));
    ServerProof {
        fingerprint: String::new(),
        size_after_close: kept("size"),
        create_refuses: kept("create refuses"),
        creates_whole: kept_names.contains(&"creates whole"),
        link_creates: kept("link"),
        link_refuses: kept("link"),
        rename_moves: kept("rename"),
        rename_refuses: kept("rename refuses"),
        rename_replaces: kept("rename replaces"),
        posix_rename_replaces: kept("posix"),
        left_behind: Vec::new(),
    }
}

fn seen(shows: bool, reads: bool) -> ServerVisibility {
    ServerVisibility {
        lists: shown(true),
        lists_answers: None,
        shows: shown(shows),
        tells_size: shows,
        tells_time: shows,
        reads_back: shown(reads),
        free_bytes: None,
    }
}

/// The terms that are contradicted, in order.
fn contradicted_terms(banner: &str, proof: &ServerProof, seen: &ServerVisibility, contract: &str) -> Vec<String> {
    let contract: Contract = toml::from_str(contract).unwrap();
    let inputs = FindingInputs { banner, proof, seen: Some(seen), contract: &contract, one_folder: true };
    let found = findings(&inputs);
    for finding in &found {
        assert_eq!(
            finding.stands == FindingStatus::Contradicts,
            finding.next.is_some() && !proof.left_behind.iter().any(|_| finding.about == "temporaries"),
            "{finding:?}"
        );
    }
    found.into_iter().filter(|one| one.stands == FindingStatus::Contradicts).map(|one| one.about).collect()
}

const LINKS: &[&str] = &["size", "create refuses", "link", "rename", "rename refuses", "posix"];
const RENAMES: &[&str] = &["size", "create refuses", "rename", "rename refuses"];
const STORE: &[&str] = &["size", "create refuses", "creates whole"];
const REPLACES: &[&str] = &["size", "create refuses", "rename", "rename replaces"];

#[test]
fn a_check_of_0_2_0_is_repeated_only_if_its_own_reads_may_have_falsified_it() {
    let reads_back = TrialResult { shown: true, seen: "the bytes are those that were written".to_owned(), code: None };
    let (old, falsified) = (ServerVisibility { reads_back, ..seen(true, true) }, proof(&["size"]));
    assert!(old.is_outdated(&falsified));
    assert!(!old.is_outdated(&proof(LINKS)) && !seen(true, true).is_outdated(&falsified));
    let contract = Contract::default();
    let found = findings(&FindingInputs {
        banner: OTHER,
        proof: &falsified,
        seen: Some(&old),
        contract: &contract,
        one_folder: true,
    });
    assert_eq!(found[0].next.as_deref(), Some("check the server again"));
}

#[test]
fn del_05_a_contradiction_names_the_contract_term() {
    let whole = seen(true, true);
    type Case<'a> = (&'a str, &'a [&'a str], &'a ServerVisibility, &'a str, &'a [&'a str]);
    let cases: &[Case<'_>] = &[
        (OPENSSH, LINKS, &whole, "", &[]),
        (
            OPENSSH,
            LINKS,
            &whole,
            "publishes_whole = true\nrename_one_step = true\none_name_space = true\nmay_remove_temporaries = true",
            &[],
        ),
        (OTHER, RENAMES, &whole, "publishes_whole = true\nrename_one_step = true", &[]),
        (OPENSSH, RENAMES, &whole, "rename_one_step = true", &["rename_one_step"]),
        // It replaces on rename, and offers no link.
        (OTHER, REPLACES, &whole, "", &["publish"]),
        (OTHER, REPLACES, &whole, "publishes_whole = true\nexclusive_create = true", &["publishes_whole"]),
        (OTHER, &["size", "rename"], &whole, "exclusive_create = true", &["publish", "exclusive_create"]),
        (OTHER, &["link", "rename", "rename refuses"], &whole, "", &["publish"]),
        // An object store needs no trigger, and replaces nothing.
        (OTHER, STORE, &whole, "publishes_whole = true\nmay_remove_temporaries = true", &[]),
        (OTHER, STORE, &whole, "overwrites_last = 'mail'", &["overwrites_last"]),
        (OTHER, &["size", "creates whole"], &whole, "publishes_whole = true", &["publish"]),
        // An agreed overwrite.
        (OPENSSH, LINKS, &whole, "overwrites_last = 'mail'", &[]),
        (OTHER, RENAMES, &whole, "overwrites_last = 'mail'", &["overwrites_last"]),
        // What it shows.
        (OTHER, LINKS, &seen(false, true), "", &["looking"]),
        (
            OTHER,
            LINKS,
            &seen(false, true),
            "listing_hidden = true\nname_and_size_identify = true\ntime_proves_overwrite = true",
            &["name_and_size_identify", "time_proves_overwrite"],
        ),
        (OTHER, LINKS, &seen(true, false), "", &["reading back"]),
        (OTHER, LINKS, &seen(true, false), "publishes_whole = true", &[]),
    ];
    for (banner, kept, seen, contract, words) in cases {
        assert_eq!(contradicted_terms(banner, &proof(kept), seen, contract), *words, "{kept:?} {contract}");
    }
}

const ANSWERED: &str =
    "publishes_whole = true\n[acknowledgment]\nname = 'answers/{key}.txt'\naccept = 'ok'\nperiod_seconds = 60";

#[test]
fn del_05_terms_that_rely_on_answers_sizes_or_times_are_compared_with_the_server_check() {
    let whole = seen(true, true);
    let answers = |listed| ServerVisibility { lists_answers: Some(shown(listed)), ..seen(true, true) };
    let (silent, timeless) =
        (ServerVisibility { tells_size: false, ..whole.clone() }, ServerVisibility { tells_time: false, ..whole });
    let (size, time) = ("name_and_size_identify = true", "time_proves_overwrite = true");
    let cases: [(&ServerVisibility, &str, &[&str]); 8] = [
        (&answers(false), ANSWERED, &["acknowledgment"]),
        (&answers(true), ANSWERED, &[]),
        // Without an agreed acknowledgment, its folder does not matter.
        (&answers(false), "publishes_whole = true", &[]),
        (&silent, size, &["looking", "name_and_size_identify"]),
        (&silent, time, &["looking"]),
        (&timeless, time, &["time_proves_overwrite"]),
        (&timeless, size, &[]),
        (&timeless, &format!("{size}\n{time}"), &["time_proves_overwrite"]),
    ];
    for (seen, contract, words) in cases {
        assert_eq!(contradicted_terms(OTHER, &proof(LINKS), seen, contract), *words, "{contract}\n{seen:#?}");
    }
    let contract: Contract = toml::from_str(ANSWERED).unwrap();
    let stands = |seen: &ServerVisibility| {
        let proof = proof(LINKS);
        let inputs =
            FindingInputs { banner: OTHER, proof: &proof, seen: Some(seen), contract: &contract, one_folder: true };
        findings(&inputs).into_iter().find(|one| one.about == "acknowledgment").map(|one| (one.stands, one.sentence))
    };
    let (agrees, listed) = stands(&answers(true)).unwrap();
    assert!(agrees == FindingStatus::Agrees && listed.contains("answers/{key}.txt"), "{listed}");
    let (_, refused) = stands(&answers(false)).unwrap();
    assert!(refused.contains("answered no; nothing happened"), "{refused}");
    assert_eq!(stands(&seen(true, true)), None, "where nobody tried, nothing is said");
}

#[test]
fn del_05_a_server_that_confirms_a_link_without_creating_it_is_reported() {
    let mut lying = proof(REPLACES);
    lying.link_creates = TrialResult { seen: "answered yes; the new name is not there".to_owned(), ..shown(false) };
    let contract = Contract::default();
    let inputs = FindingInputs { banner: OTHER, proof: &lying, seen: None, contract: &contract, one_folder: true };
    let found = findings(&inputs);
    let publish = &found[0];
    assert_eq!(publish.stands, FindingStatus::Contradicts);
    for part in ["a hard link is confirmed but not created", "RENAME replaces an existing file"] {
        assert!(publish.sentence.contains(part), "{publish:?}");
    }
    assert!(found[1].sentence.contains("so they are never used here"), "{found:?}");
}

#[test]
fn a_caching_share_is_noted_unless_the_contract_has_a_settle_time() {
    let (proof, seen) = (proof(LINKS), seen(true, true));
    let noted = |banner: &str, contract: &str| {
        let contract: Contract = toml::from_str(contract).unwrap();
        let inputs = FindingInputs { banner, proof: &proof, seen: Some(&seen), contract: &contract, one_folder: true };
        findings(&inputs).iter().any(|one| one.about == "settle_seconds" && one.stands == FindingStatus::Noted)
    };
    assert!(noted("a directory on NFS", ""));
    assert!(!noted("a directory on NFS", "settle_seconds = 60") && !noted("a directory on ext4", ""));
}

#[test]
fn del_05_leftover_scratch_files_contradict_the_permission_to_remove() {
    let left = ServerProof { left_behind: vec![".a.part".to_owned()], ..proof(LINKS) };
    assert_eq!(
        contradicted_terms(OTHER, &left, &seen(true, true), "may_remove_temporaries = true"),
        ["may_remove_temporaries"]
    );
    assert!(contradicted_terms(OTHER, &left, &seen(true, true), "").is_empty());
}

#[test]
fn del_07_a_hidden_folder_is_not_judged_by_the_visible_one_of_the_temporary_names() {
    let (proof, seen) = (proof(LINKS), seen(true, true));
    let contract: Contract = toml::from_str("listing_hidden = true\nname_and_size_identify = true").unwrap();
    let stands = |one_folder| {
        let inputs = FindingInputs { banner: OTHER, proof: &proof, seen: Some(&seen), contract: &contract, one_folder };
        let of = |about: &str, one: &Finding| (one.about == about).then_some(one.stands);
        let found = findings(&inputs);
        ["listing_hidden", "reading back"].map(|about| found.iter().find_map(|one| of(about, one)))
    };
    assert_eq!(stands(true), [Some(FindingStatus::Noted), Some(FindingStatus::Agrees)]);
    assert_eq!(stands(false), [Some(FindingStatus::NotShown); 2]);
}
