//! The fields in which a person gives the parameters of a destination's query.

use maud::{Html, html};
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_rules::schedule::PERIOD;

/// The parameters that a job's query uses.
pub(super) fn used(profile: &DestinationProfile) -> &[String] {
    profile.required_parameters.as_ref().unwrap_or(&profile.query_parameters)
}

pub(super) fn uses_period(profile: &DestinationProfile) -> bool {
    used(profile).iter().any(|name| PERIOD.contains(&name.as_str()))
}

/// A field for each parameter of the query. Where a plugin may read others too, they can be added by name.
pub(super) fn fields(profile: &DestinationProfile) -> Html {
    let (used, is_required) = (used(profile), profile.required_parameters.is_some());
    let bounds = PERIOD.into_iter().zip(["Period from", "Period until"]);
    let others: Option<Vec<&str>> = profile
        .parameters
        .as_ref()
        .map(|allowed| allowed.iter().filter(|name| !used.contains(name)).map(String::as_str).collect());
    let may_read_others = !is_required || profile.has_own_destination_plugin;
    html! {
        @for name in used.iter().filter(|name| !PERIOD.contains(&name.as_str())) {
            label {
                span { "Parameter " code { (name) } @if !is_required { " " span.faint { "(unless the plugin sets it)" } } }
                input name={ "scope." (name) } required[is_required] pattern=r".*\S.*" title="Must not be blank";
            }
        }
        @if uses_period(profile) {
            div.period {
                @for (name, words) in bounds.filter(|(name, _)| used.iter().any(|one| one == name)) {
                    label { (words) input name={ "scope." (name) } type="datetime-local" required[is_required]; }
                }
                input type="hidden" name="period_zone" value=[&profile.time_zone];
            }
        }
        @if may_read_others && others.as_ref().is_none_or(|others| !others.is_empty()) {
            details {
                summary { "Other parameters" }
                div.fields { label {
                    "Parameters for the plugins" textarea name="scope" rows="2" {}
                    small { "name=value, one per line." @if let Some(others) = &others { " Allowed: " (others.join(", ")) "." } }
                } }
            }
        }
    }
}
