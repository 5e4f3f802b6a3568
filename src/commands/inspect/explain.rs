//! `explain`: the page about an error code, from the program itself: nobody needs a network or this repository to read it.

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::actors::handle::PeerHandle;
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::{AnswerText, PeerCommand};
use crate::core::access::role::Role;

/// Code and text of every page of `docs/errors`, in order; made by `build.rs`.
const PAGES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/error_pages.rs"));

/// What a code such as PEER1314 means and what to do
///
/// The page is part of the program: no peer is asked.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
pub struct Explain {
    /// The code, with or without PEER
    pub code: String,
}

impl PeerCommand for Explain {
    type Answer = ExplainView;

    const ROUTES: &'static [Route] = &[Route::get("/v1/errors/{code}").lenient()];

    fn access(&self) -> Access<'_> {
        Access::to_view(Role::Viewer, AccessScope::Cluster)
    }

    async fn run(self, _: &PeerHandle) -> Result<ExplainView, CommandError> {
        ExplainView::of(&self.code)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainView {
    /// The code, `PEERnnnn`.
    pub code: String,
    /// Its page, Markdown.
    pub page: String,
}

impl ExplainView {
    /// Finds the page.
    ///
    /// # Errors
    /// There is no such code.
    pub fn of(code: &str) -> Result<Self, CommandError> {
        let digits = code.trim().to_uppercase();
        let digits = digits.trim_start_matches("PEER").trim_start_matches('-');
        let wanted = format!("PEER{digits}");
        let found = PAGES.iter().find(|(code, _)| *code == wanted);
        let (code, page) = found.ok_or_else(|| no_such_code(code))?;
        Ok(Self {
            code: (*code).to_owned(),
            page: (*page).to_owned(),
        })
    }
}

fn no_such_code(code: &str) -> CommandError {
    let shown: String = code.chars().take(40).collect();
    let (first, last) = (
        PAGES.first().map_or("", |page| page.0),
        PAGES.last().map_or("", |page| page.0),
    );
    CommandError::usage(
        &format!("code `{shown}`"),
        "no such code in this version",
        &format!("a code as errors have it, {first} to {last}"),
        "copy it from the error",
    )
}

impl AnswerText for ExplainView {
    fn text(&self, _: u16) -> String {
        format!("{}\n", self.page.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_write_a_code_finds_its_page() {
        let (code, page) = PAGES[0];
        for written in [code.to_owned(), code.to_lowercase(), code[4..].to_owned()] {
            let view = ExplainView::of(&written).expect("it is there");
            assert_eq!((view.code.as_str(), view.page.as_str()), (code, page), "{written}");
        }
        assert!(ExplainView::of("0").is_err() && ExplainView::of("").is_err());
    }
}
