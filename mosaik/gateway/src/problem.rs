//! The answer to each failed request, as `application/problem+json` (RFC 9457).

use std::fmt::Display;

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use mosaik::{
    dynamic::{Error, ErrorKind, JsonText},
    services::Outcome,
};
use serde::Serialize;
use serde_json::json;

use crate::memory::charged;

pub(crate) const CONTENT_TYPE: &str = "application/problem+json";

/// Why a request has failed, and whether this attempt has taken effect.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    outcome: Outcome,
    pub(crate) detail: String,
    /// The method's own `Err`.
    error: Option<JsonText>,
}

/// The cause of a [`Problem`]. Clients decide on these names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Invalid,
    Rejected,
    OtherHistory,
    Unauthorized,
    NotAllowed,
    Refused,
    NotFound,
    LeaseEnded,
    WrongMethod,
    TooSlow,
    ConditionFailed,
    TooLarge,
    NotJson,
    MethodError,
    KeyReused,
    Failed,
    Busy,
    Unavailable,
    Outdated,
    InDoubt,
}

impl Code {
    /// The problem of a request that has had no effect.
    pub(crate) fn because(self, detail: impl Display) -> Problem {
        Problem {
            code: self,
            outcome: Outcome::DidNotRun,
            detail: detail.to_string(),
            error: None,
        }
    }

    fn status(self) -> StatusCode {
        match self {
            Self::Invalid | Self::Rejected | Self::OtherHistory => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::NotAllowed | Self::Refused => StatusCode::FORBIDDEN,
            Self::NotFound | Self::LeaseEnded => StatusCode::NOT_FOUND,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::TooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::ConditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotJson => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::KeyReused => StatusCode::CONFLICT,
            Self::MethodError => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Failed => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Busy | Self::Unavailable | Self::Outdated => StatusCode::SERVICE_UNAVAILABLE,
            Self::InDoubt => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl Problem {
    pub(crate) fn of_method(error: JsonText) -> Self {
        Self {
            error: Some(error),
            ..Code::MethodError
                .because("the method has returned an error")
                .with_outcome(Outcome::Ran)
        }
    }

    /// For a handle that could not be opened. An allowed name without nodes may come back.
    pub(crate) fn of_opening(error: Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Code::Unavailable.because(error),
            ErrorKind::Refused => Code::Refused.because(format!(
                "{error}; the gateway takes a group secret from `--group-key-file`, and a ticket from `MOSAIK_ACCESS_TICKET`"
            )),
            _ => error.into(),
        }
    }

    pub(crate) fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        self.code.status() == StatusCode::SERVICE_UNAVAILABLE
    }

    pub(crate) fn outcome_name(&self) -> &'static str {
        match self.outcome {
            Outcome::DidNotRun => "did_not_run",
            Outcome::MayHaveRun => "unknown",
            Outcome::Ran => "ran",
        }
    }

    pub(crate) fn to_json(&self) -> JsonText {
        let status = self.code.status();
        let members = [
            ("code", Some(json!(self.code).into())),
            ("detail", Some(json!(self.detail).into())),
            ("error", self.error.clone()),
            ("outcome", Some(json!(self.outcome_name()).into())),
            ("status", Some(json!(status.as_u16()).into())),
            ("title", Some(json!(status.canonical_reason()).into())),
        ];
        JsonText::object(
            members
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?))),
        )
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let code = code_of(error.kind(), error.outcome());
        code.because(&error).with_outcome(error.outcome())
    }
}

/// A status of 4xx or 503 invites a repetition, so only an attempt that has not run gets one.
fn code_of(kind: ErrorKind, outcome: Outcome) -> Code {
    match (outcome, kind) {
        // The same request is refused again, so no repetition can run it twice.
        (_, ErrorKind::KeyReused) => Code::KeyReused,
        (Outcome::Ran, _) | (_, ErrorKind::Failed | ErrorKind::Unreadable) => Code::Failed,
        (Outcome::MayHaveRun, _) => Code::InDoubt,
        (_, ErrorKind::NotFound | ErrorKind::NoMethod) => Code::NotFound,
        (_, ErrorKind::LeaseEnded) => Code::LeaseEnded,
        (_, ErrorKind::Invalid) => Code::Invalid,
        (_, ErrorKind::Rejected) => Code::Rejected,
        (_, ErrorKind::Refused) => Code::Refused,
        (_, ErrorKind::Unavailable | ErrorKind::Lagged) => Code::Unavailable,
        (_, ErrorKind::Outdated) => Code::Outdated,
        _ => Code::Failed,
    }
}

impl IntoResponse for Problem {
    fn into_response(mut self) -> Response {
        let body = charged(self.to_json().to_string());
        let content_type = [(header::CONTENT_TYPE, CONTENT_TYPE)];
        let mut response = (self.code.status(), content_type, body).into_response();
        let headers = response.headers_mut();
        if self.is_transient() {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        } else if self.code == Code::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        // The guard logs the problem, and turns it into an event on the routes of streams.
        self.error = None;
        response.extensions_mut().insert(self);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_that_may_have_run_invites_no_repetition() {
        use ErrorKind::*;
        for kind in [
            NotFound,
            Invalid,
            Rejected,
            Conflict,
            Refused,
            Unavailable,
            Outdated,
            Failed,
        ] {
            for outcome in [Outcome::MayHaveRun, Outcome::Ran] {
                let status = code_of(kind, outcome).status().as_u16();
                assert!([500, 504].contains(&status), "{kind:?} {outcome:?}");
            }
        }
    }
}
