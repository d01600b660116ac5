//! The faults that a rehearsal injects into a delivery over SFTP. One macro declares each enum together with the list of
//! its variants, so no fault can be left out.

use waybill_rules::job::contract::Contract;

/// Declares an enum with the list of its variants, and a stable name and a description for each.
macro_rules! listed {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $id:literal: $words:literal),+ $(,)? }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum $name { $(#[doc = $words] $variant),+ }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// The stable name, for `--json` and reports.
            pub const fn id(self) -> &'static str {
                match self { $(Self::$variant => $id),+ }
            }

            /// A description for people.
            pub const fn words(self) -> &'static str {
                match self { $(Self::$variant => $words),+ }
            }
        }
    };
}

listed! {
    /// The requests of an attempt, in their order.
    Request {
        Connect = "connect": "opening the session",
        FirstLook = "first-look": "the check of the final name before authorization",
        Baseline = "baseline": "the recorded check of the final name after authorization",
        Create = "create": "creating the temporary file",
        Write = "write": "writing it",
        Close = "close": "closing it",
        ReadBack = "read-back": "reading its size back",
        Link = "link": "the link that publishes it",
        SeeFinal = "see-final": "the check that confirms the link",
        Rename = "rename": "the rename that publishes it",
        Remove = "remove": "removing the temporary name after the link",
        PutCreate = "put-create": "creating an auxiliary file",
        PutWrite = "put-write": "writing an auxiliary file",
        PutClose = "put-close": "closing an auxiliary file",
        LastLook = "last-look": "the check after the publish",
    }
}

listed! {
    /// What goes wrong with a request.
    Trouble {
        Refused = "refused": "the server refuses {}",
        CutBefore = "cut-before": "the connection is lost before {}",
        CutDuring = "cut-during": "the connection is lost during {}, which still takes effect",
        CutAfter = "cut-after": "the connection is lost after {}",
    }
}

listed! {
    /// The faults that are not the failure of a single request.
    Oddity {
        Plain = "plain": "nothing goes wrong",
        NameTaken = "name-taken": "another file already has the final name",
        NameTakenMeanwhile = "name-taken-meanwhile": "another file takes the final name during the upload",
        AuxiliaryTaken = "auxiliary-taken": "another file already has the name of an auxiliary file",
        DiskFull = "disk-full": "the partner's disk is full",
        WrongSize = "wrong-size": "the server reports a wrong size after closing the file",
        NoSizeUntilClose = "no-size-until-close": "the server reports size 0 until the file is closed",
        HiddenListings = "hidden-listings": "the server hides all names and sizes",
        CollectsAtOnce = "collects-at-once": "the partner takes the file immediately",
        AnswersLate = "answers-late": "the answer to the publish is late",
        NeverAnswers = "never-answers": "the publish succeeds but is never answered",
        RefusesWhatItDid = "refuses-what-it-did": "the publish succeeds but is answered with a refusal",
        LandsAfterLook = "lands-after-look": "an interrupted publish takes effect only after the host checked again",
        LinkLies = "link-lies": "the server confirms a link but does not create it",
        NoLink = "no-link": "the server has no hard links; its rename refuses an existing name",
        TwoStepRename = "two-step-rename": "the server has no hard links; its rename is a link followed by a removal",
        DiesBetween = "dies-between": "the connection is lost between the two steps of such a rename",
        ReplacesOnRename = "replaces-on-rename": "the server's rename replaces an existing file",
        RenameReplacesOnly = "rename-replaces-only": "the server has no hard links; its rename replaces an existing file",
        NeitherLinkNorRename = "neither-link-nor-rename": "the server supports neither links nor renames",
        StopRequested = "stop-requested": "a stop is requested before delivery is authorized",
        LostBeforeFence = "lost-before-fence": "the job is taken over before the publish",
        LostWhileSending = "lost-while-sending": "the job is taken over during the upload",
    }
}

/// One thing that is made to go wrong in one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fault {
    Odd(Oddity),
    At(Request, Trouble),
}

impl Fault {
    /// Every fault, the plain run first.
    pub fn all() -> Vec<Self> {
        let odd = Oddity::ALL.iter().copied().map(Self::Odd);
        let troubled = |request: Request| {
            let troubles = Trouble::ALL.iter().copied().filter(move |trouble| request.can_have(*trouble));
            troubles.map(move |trouble| Self::At(request, trouble))
        };
        odd.chain(Request::ALL.iter().copied().flat_map(troubled)).collect()
    }

    /// The stable name: `plain`, `cut-after-link`.
    pub fn id(self) -> String {
        match self {
            Self::Odd(oddity) => oddity.id().to_owned(),
            Self::At(request, trouble) => format!("{}-{}", trouble.id(), request.id()),
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::all().into_iter().find(|fault| fault.id() == name)
    }

    /// A description for people.
    pub fn words(self) -> String {
        match self {
            Self::Odd(oddity) => oddity.words().to_owned(),
            Self::At(request, trouble) => trouble.words().replace("{}", request.words()),
        }
    }

    /// Says why this fault cannot happen at a partner that keeps the contract, if it cannot.
    pub fn excluded_by(self, contract: &Contract) -> Option<&'static str> {
        match self {
            Self::Odd(Oddity::CollectsAtOnce) if contract.keeps.is_some() => {
                Some("the contract says that final names stay (keeps_seconds)")
            }
            Self::Odd(Oddity::TwoStepRename | Oddity::DiesBetween) if contract.rename_one_step => {
                Some("the contract says that a rename is one step (rename_one_step)")
            }
            Self::Odd(Oddity::AuxiliaryTaken) if contract.auxiliary.is_empty() => {
                Some("the contract has no auxiliary files")
            }
            Self::Odd(_) | Self::At(..) => None,
        }
    }

    /// True where the attempt is made to lose its job.
    pub fn loses_the_job(self) -> bool {
        matches!(self, Self::Odd(Oddity::LostBeforeFence | Oddity::LostWhileSending))
    }
}

impl Request {
    /// Cutting the connection during a request that changes nothing equals cutting it before or after.
    const fn can_have(self, trouble: Trouble) -> bool {
        let changes = match self {
            Self::Create
            | Self::Write
            | Self::Close
            | Self::Link
            | Self::Rename
            | Self::Remove
            | Self::PutCreate
            | Self::PutWrite
            | Self::PutClose => true,
            Self::Connect | Self::FirstLook | Self::Baseline | Self::ReadBack | Self::SeeFinal | Self::LastLook => {
                false
            }
        };
        match trouble {
            Trouble::CutDuring => changes,
            // A cut connect leaves no session, and the stat of an absent name has no reply that could be lost alone.
            Trouble::CutAfter => !matches!(self, Self::Connect | Self::FirstLook | Self::Baseline),
            Trouble::Refused | Trouble::CutBefore => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_06_every_fault_has_a_name_of_its_own() {
        let all = Fault::all();
        let names: std::collections::BTreeSet<String> = all.iter().map(|fault| fault.id()).collect();
        assert_eq!(names.len(), all.len());
        assert!(names.contains("cut-during-link") && names.contains("plain") && !names.contains("cut-during-baseline"));
        assert!(all.iter().all(|fault| Fault::named(&fault.id()) == Some(*fault)));
        assert_eq!(all.first(), Some(&Fault::Odd(Oddity::Plain)));
    }
}
