//! HTML pages that are served outside the console, such as error pages.

use axum::response::{Html, IntoResponse, Response};
use maud::html;

use crate::problem::Problem;

pub(crate) fn page(title: &str, body: &maud::Html) -> Html<String> {
    Html(waybill_console::plain_page(title, body))
}

/// A problem, for a person at a browser.
pub(crate) struct ErrorPage(Problem);

impl<E: Into<Problem>> From<E> for ErrorPage {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        let Self(problem) = self;
        (
            problem.status(),
            page(&problem.0.title, &html! { p { (problem.0.detail) } p { a href="/" { "Go to the home page" } } }),
        )
            .into_response()
    }
}
