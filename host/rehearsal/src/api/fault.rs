//! The faults that a rehearsal injects into a delivery to an API.

use waybill_rules::api::ApiTerms;

/// What happens to the request that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mishap {
    /// The request has no effect, and gets this status or none.
    Before(Option<u16>),
    /// The request takes effect, and gets this status or none.
    After(Option<u16>),
    /// The request has no effect, and gets the first status of `refused`.
    Refused,
    /// The connection ends, and the request takes effect only after the host has checked the status again.
    LandsLate,
    /// The reply is a success, but an error page.
    Garbled,
    /// The partner has not stored the whole chunk, and says so.
    Short,
}

/// Which request a fault affects. Only the first such request is affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Nowhere,
    StopRequested,
    LostBeforeFence,
    /// The partner has the delivery key already.
    KeyTaken,
    Status(Mishap),
    /// Each route of `[api.stage]` in turn.
    Stage(Mishap),
    Commit(Mishap),
}

/// A stable name, the place, and a description in which `{}` is the route.
pub(super) type Entry = (&'static str, Place, &'static str);

pub(super) const FAULTS: [Entry; 23] = {
    use Mishap::{After, Before, Garbled, LandsLate, Refused, Short};
    use Place::{Commit, Stage, Status};
    [
        ("plain", Place::Nowhere, "nothing goes wrong"),
        ("stop-requested", Place::StopRequested, "a stop is requested before delivery is authorized"),
        ("lost-before-fence", Place::LostBeforeFence, "the job is taken over before the commit"),
        ("key-taken", Place::KeyTaken, "the partner already has a delivery with this key"),
        ("cut-status", Status(Before(None)), "the connection is lost before the status route answers"),
        ("error-status", Status(Before(Some(500))), "the status route answers 500"),
        ("cut-stage", Stage(After(None)), "the connection is lost after the request to {}"),
        ("refused-stage", Stage(Before(Some(400))), "the route {} answers 400"),
        ("error-stage", Stage(Before(Some(503))), "the route {} answers 503"),
        ("garbled-stage", Stage(Garbled), "the route {} answers 200 with an error page"),
        ("short-chunk", Stage(Short), "the route {} stores less than a chunk, and says so"),
        ("short-commit", Commit(Short), "the commit stores less than the last chunk, and says so"),
        ("cut-before-commit", Commit(Before(None)), "the connection is lost before the commit takes effect"),
        ("cut-after-commit", Commit(After(None)), "the connection is lost after the commit has taken effect"),
        (
            "commit-lands-late",
            Commit(LandsLate),
            "an interrupted commit takes effect only after the host checked again",
        ),
        ("refused-commit", Commit(Refused), "the commit gets a status of `refused`"),
        ("unauthorized-commit", Commit(Before(Some(401))), "the commit gets 401, because the credentials have expired"),
        (
            "redirected-commit",
            Commit(Before(Some(307))),
            "the commit is redirected, and would take effect if it were sent again",
        ),
        (
            "conflict-commit",
            Commit(After(Some(409))),
            "a proxy repeats the commit, and passes on the 409 to its second try",
        ),
        ("error-before-commit", Commit(Before(Some(503))), "the commit has no effect, and gets 503"),
        ("error-after-commit", Commit(After(Some(500))), "the commit takes effect, and gets 500"),
        ("gateway-timeout-commit", Commit(After(Some(504))), "the commit takes effect, and a proxy answers 504"),
        ("disk-full-commit", Commit(Before(Some(507))), "the partner's disk is full, and the commit gets 507"),
    ]
};

/// One fault of one run.
#[derive(Debug, Clone)]
pub(crate) struct ApiFault {
    pub(super) id: &'static str,
    pub(super) place: Place,
    pub(super) words: String,
    /// For [`Place::Stage`], the route's name.
    pub(super) route: Option<String>,
}

/// The runs of an entry for an API with these routes. There are none if the fault cannot happen there.
pub(super) fn runs(&(id, place, words): &Entry, terms: &ApiTerms) -> Vec<ApiFault> {
    let routes: Vec<Option<&String>> = match place {
        Place::Stage(Mishap::Short) => terms
            .chunk_stage()
            .filter(|(_, route)| route.field.is_some())
            .map(|(name, _)| Some(name))
            .into_iter()
            .collect(),
        Place::Commit(Mishap::Short) if !terms.commits_last_chunk() => Vec::new(),
        Place::Stage(_) => terms.stage.keys().map(Some).collect(),
        Place::KeyTaken | Place::Status(_) if terms.status.is_none() => Vec::new(),
        Place::KeyTaken if terms.asks_by_id() => Vec::new(),
        Place::Commit(Mishap::Refused) if terms.commit.refused.is_empty() => Vec::new(),
        _ => vec![None],
    };
    let run = |route: Option<&String>| ApiFault {
        id,
        place,
        words: words.replace("{}", route.map_or("", String::as_str)),
        route: route.cloned(),
    };
    routes.into_iter().map(run).collect()
}
