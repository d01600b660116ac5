//! The findings about an API. Little can be tested there, because the partner would act on a trial delivery.

use waybill_rules::job::evidence_codes::NO_STATUS_ROUTE;

use super::{Finding, FindingInputs, agrees, assurances, not_shown, noted};

impl FindingInputs<'_> {
    pub(super) fn about_api(&self) -> Vec<Finding> {
        let mut found = vec![
            agrees("connection", "the server is trusted, and replies"),
            not_shown(
                "commit",
                "partner.toml says that only the commit request delivers the file, and what each status means; \
                 Waybill cannot test that without a delivery",
            ),
        ];
        match self.seen.map(|seen| &seen.shows) {
            Some(shows) if shows.seen == NO_STATUS_ROUTE.text => found.extend([
                not_shown("credentials",
                    "without a status route, the credentials cannot be tested before the first delivery"),
                Finding {
                    next: Some(
                        "ask the partner for a route that finds a delivery by its key or their id, and add [api.status]".to_owned(),
                    ),
                    ..noted("status",
                        "there is no status route, so someone must settle the outcome whenever a reply is lost")
                },
            ]),
            Some(shows) if shows.shown => {
                found.push(agrees(
                    "status",
                    "the status route accepts our credentials, and correctly reports a made-up delivery as absent",
                ));
            }
            Some(shows) => found.push(Finding {
                next: Some("correct [api.status], unless the API only rejects the format of the made-up key".to_owned()),
                ..not_shown(
                    "status",
                    format!("the status route did not say that a made-up delivery is absent ({})", shows.seen),
                )
            }),
            None => {}
        }
        found.extend(assurances(self.contract));
        found
    }
}
