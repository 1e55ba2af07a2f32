//! The conditions `If-Match` and `If-None-Match` (RFC 9110, 13.1). The entity tag of a value is its [`Version`].

use axum::http::{HeaderMap, HeaderValue};
use mosaik::dynamic::Version;

use crate::problem::{Code, Problem};

pub(crate) const IF_MATCH: &str = "If-Match";
pub(crate) const IF_NONE_MATCH: &str = "If-None-Match";
/// No value has a time of modification, so no route can honour this condition.
const IF_UNMODIFIED_SINCE: &str = "If-Unmodified-Since";

/// The conditions of one request. In the methods, a version of `None` stands for an absent value.
#[derive(Debug)]
pub(crate) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

#[derive(Debug)]
enum Tags {
    /// `*`, which matches any value that exists.
    Any,
    /// Leaves out the tags that can match no value.
    Listed(Vec<Version>),
}

impl Conditions {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        // `If-Match` replaces the date (RFC 9110, 13.1.4). Ignoring a date alone would make the write unconditional.
        if headers.contains_key(IF_UNMODIFIED_SINCE) && !headers.contains_key(IF_MATCH) {
            let why = format!("`{IF_UNMODIFIED_SINCE}` cannot be honoured; use `{IF_MATCH}`");
            return Err(Code::Invalid.because(why));
        }
        Ok(Self {
            if_match: Tags::of(headers, IF_MATCH)?,
            if_none_match: Tags::of(headers, IF_NONE_MATCH)?,
        })
    }

    /// Fails if a request has a condition. Call this wherever there is no version to compare.
    pub(crate) fn reject(headers: &HeaderMap) -> Result<(), Problem> {
        let names = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
        match names.into_iter().find(|name| headers.contains_key(*name)) {
            Some(name) => Err(Code::Invalid.because(format!(
                "`{name}` cannot be honoured, because only the items of a map and the value of a `Cell` have versions"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Whether the only condition is `If-None-Match: *`, so that a write creates the value or fails.
    pub(crate) fn only_creates(&self) -> bool {
        self.if_match.is_none() && matches!(self.if_none_match, Some(Tags::Any))
    }

    /// Fails unless both conditions hold.
    pub(crate) fn check_write(&self, version: Option<Version>) -> Result<(), Problem> {
        match self.check_read(version)? {
            true => Ok(()),
            false => Err(failed(IF_NONE_MATCH, version)),
        }
    }

    /// Fails unless `If-Match` holds. Returns `false` if the client has this version already.
    pub(crate) fn check_read(&self, version: Option<Version>) -> Result<bool, Problem> {
        let matches = |tags: &Tags| tags.matches(version);
        if !self.if_match.as_ref().is_none_or(matches) {
            return Err(failed(IF_MATCH, version));
        }
        Ok(!self.if_none_match.as_ref().is_some_and(matches))
    }

    /// The version that a write expects at its first try. It either meets the conditions, or no value has it.
    pub(crate) fn first_guess(&self) -> Option<Version> {
        let guess = match &self.if_match {
            Some(Tags::Listed(versions)) => versions.first().copied(),
            Some(Tags::Any) | None => None,
        };
        match self.check_write(guess) {
            Ok(()) => guess,
            Err(_) => Some(Version::NEVER),
        }
    }
}

impl Tags {
    /// Reads all headers of one name, each with a list such as `"a", W/"b"`.
    ///
    /// The crate `headers` cannot list the tags, which [`Conditions::first_guess`] needs. It also skips a malformed tag, so
    /// a write would run although the client has sent `If-None-Match`.
    fn of(headers: &HeaderMap, name: &str) -> Result<Option<Self>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let malformed = || {
            let why = format!("`{name}` must be `*`, or values of `ETag` with their quotes");
            Code::Invalid.because(why)
        };
        let mut versions = Vec::new();
        for value in headers.get_all(name) {
            let mut rest = value.to_str().map_err(|_| malformed())?.trim();
            if rest == "*" {
                return Ok(Some(Self::Any));
            }
            loop {
                let weak = rest.strip_prefix("W/");
                let quoted = weak.unwrap_or(rest).strip_prefix('"');
                let parts = quoted.and_then(|quoted| quoted.split_once('"'));
                let (tag, after) = parts.ok_or_else(malformed)?;
                // HTTP lets a weak tag match only in `If-None-Match`.
                if weak.is_none() || name == IF_NONE_MATCH {
                    versions.extend(tag.parse::<Version>());
                }
                rest = after.trim_start_matches([',', ' ', '\t']);
                if rest.is_empty() {
                    break;
                }
            }
        }
        Ok(Some(Self::Listed(versions)))
    }

    fn matches(&self, version: Option<Version>) -> bool {
        version.is_some_and(|version| match self {
            Self::Any => true,
            Self::Listed(versions) => versions.contains(&version),
        })
    }
}

pub(crate) fn etag(version: Version) -> HeaderValue {
    HeaderValue::try_from(format!("\"{version}\"")).expect("a version has only digits and letters")
}

fn failed(name: &str, version: Option<Version>) -> Problem {
    let found = match version {
        Some(_) => "the value exists, with its present version",
        None => "there is no value",
    };
    Code::ConditionFailed.because(format!("`{name}` does not hold: {found}"))
}
