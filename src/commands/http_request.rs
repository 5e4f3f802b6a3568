//! A command as an HTTP request. The command line writes it, a peer reads it, and each command's file has both ways side by side.
//!
//! Knows paths, queries and bodies. Sending is left to `cli::client`, receiving to `listeners::http`.

use std::fmt::{Display, Write};

use axum::extract::Query;
use axum::http::Uri;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::commands::arguments::{JobText, job_name, peer_name};
use crate::commands::error::CommandError;
use crate::core::ids::JobName;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMethod {
    /// Reads.
    Get,
    /// Acts.
    Post,
    /// Purges.
    Delete,
}

/// Method and path of a request; `{name}` in the path stands for a job or a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// What it does.
    pub method: HttpMethod,
    /// Where.
    pub path: &'static str,
}

impl Route {
    /// `GET path`.
    #[must_use]
    pub const fn get(path: &'static str) -> Self {
        Self {
            method: HttpMethod::Get,
            path,
        }
    }

    /// `POST path`.
    #[must_use]
    pub const fn post(path: &'static str) -> Self {
        Self {
            method: HttpMethod::Post,
            path,
        }
    }

    /// `DELETE path`.
    #[must_use]
    pub const fn delete(path: &'static str) -> Self {
        Self {
            method: HttpMethod::Delete,
            path,
        }
    }
}

impl Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let method = match self.method {
            HttpMethod::Get => "GET",
            HttpMethod::Post => "POST",
            HttpMethod::Delete => "DELETE",
        };
        write!(f, "{method} {}", self.path.replace("{name}", "NAME"))
    }
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    /// Method and path.
    pub route: Route,
    /// What stands for `{name}`; empty if the path has none.
    pub name: String,
    /// What follows `?`.
    pub query: String,
    /// The body; empty if there is none.
    pub body: Vec<u8>,
}

/// Writing one.
impl HttpRequest {
    /// A request without a query and a body.
    #[must_use]
    pub fn new(route: Route, name: &str) -> Self {
        Self {
            route,
            name: name.to_owned(),
            query: String::new(),
            body: Vec::new(),
        }
    }

    /// The same with `key=value` in the query. Neither may hold a character that a query must escape.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Display) -> Self {
        let separator = if self.query.is_empty() { "" } else { "&" };
        let _ = write!(self.query, "{separator}{key}={value}");
        self
    }

    /// The same with `key=true` in the query, if it is true.
    #[must_use]
    pub fn with_flag(self, key: &str, is_set: bool) -> Self {
        if is_set { self.with(key, true) } else { self }
    }

    /// The same with this body.
    #[must_use]
    pub fn with_body(self, body: &str) -> Self {
        Self {
            body: body.as_bytes().to_vec(),
            ..self
        }
    }

    /// The same with this value as a JSON body.
    #[must_use]
    pub fn with_json(self, body: &impl Serialize) -> Self {
        self.with_body(&serde_json::to_string(body).expect("arguments have only text keys"))
    }

    /// The path and the query, as they stand in the request.
    #[must_use]
    pub fn target(&self) -> String {
        let path = self.route.path.replace("{name}", &self.name);
        if self.query.is_empty() {
            path
        } else {
            format!("{path}?{}", self.query)
        }
    }
}

/// Reading one.
impl HttpRequest {
    /// The job in the path.
    ///
    /// # Errors
    /// No job can be called so.
    pub fn job(&self) -> Result<JobName, CommandError> {
        job_name(&self.name)
    }

    /// The peer in the path.
    ///
    /// # Errors
    /// No peer can be called so.
    pub fn peer(&self) -> Result<String, CommandError> {
        peer_name(&self.name)
    }

    /// The job in the path of a command that has no other argument.
    ///
    /// # Errors
    /// No job can be called so, or there is a query.
    pub fn only_job(&self) -> Result<JobName, CommandError> {
        self.no_query()?;
        self.job()
    }

    /// The peer in the path of a command that has no other argument.
    ///
    /// # Errors
    /// No peer can be called so, or there is a query.
    pub fn only_peer(&self) -> Result<String, CommandError> {
        self.no_query()?;
        self.peer()
    }

    /// The query; `example` shows one, for the error.
    ///
    /// # Errors
    /// The query has another key, lacks one or has a value that does not fit.
    pub fn query<T: DeserializeOwned>(&self, example: &str) -> Result<T, CommandError> {
        let refused = |found: String| {
            let fix = format!("{}{example}", self.route);
            CommandError::usage("query", &found, &format!("a query such as `{example}`"), &fix)
        };
        let uri: Uri = format!("/?{}", self.query)
            .parse()
            .map_err(|error: axum::http::uri::InvalidUri| refused(error.to_string()))?;
        let Query(query) = Query::try_from_uri(&uri).map_err(|error| refused(error.body_text()))?;
        Ok(query)
    }

    /// Refuses a query, for a command that has none.
    fn no_query(&self) -> Result<(), CommandError> {
        if self.query.is_empty() {
            return Ok(());
        }
        Err(CommandError::usage(
            "query",
            &format!("`?{}`", self.query),
            "none",
            &self.route.to_string(),
        ))
    }

    /// The body as the text of a job.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn job_text(&self) -> Result<JobText, CommandError> {
        let text = String::from_utf8(self.body.clone()).map_err(|error| JobText::unfit("body", error.to_string()))?;
        Ok(JobText::of(text))
    }

    /// The body as JSON; `example` shows one, for the error.
    ///
    /// # Errors
    /// The body does not fit, or there is a query.
    pub fn json<T: DeserializeOwned>(&self, example: &str) -> Result<T, CommandError> {
        self.no_query()?;
        serde_json::from_slice(&self.body).map_err(|error| self.unfit_body(&error.to_string(), example))
    }

    /// An error about the body.
    #[must_use]
    pub fn unfit_body(&self, found: &str, expected: &str) -> CommandError {
        CommandError::usage("body", found, expected, &format!("{} with such a body", self.route))
    }
}
