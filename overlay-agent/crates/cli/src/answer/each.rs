//! One request for each of several names.

use overlay_api::{ClientError, ErrorKind};
use serde::Serialize;

use super::{Answer, List, listed};
use crate::{
    failure,
    format::Format,
    output::{self, OutputError, Row},
};

/// The replies, and the messages of the requests that the agent rejected.
pub(super) struct Answered<T> {
    /// In the order of the names.
    pub(super) answers: Vec<T>,
    pub(super) problems: Vec<String>,
}

/// Sends one request for each name, in order. Continues after a rejected request, but stops if the agent is
/// unreachable.
pub(super) async fn each<T>(
    names: Vec<String>,
    ask: impl AsyncFn(String) -> Result<T, ClientError>,
) -> Result<Answered<T>, ClientError> {
    let mut answers = Vec::new();
    let mut problems = Vec::new();
    for name in names {
        match ask(name).await {
            Ok(answer) => answers.push(answer),
            Err(error @ ClientError::Refused(_)) => problems.push(failure::message(&error.into())),
            Err(error) => return Err(error),
        }
    }
    Ok(Answered { answers, problems })
}

/// Removes objects and, like Docker, prints their names as given. With `may_miss`, a missing object is not an error.
pub(super) async fn remove<T: Serialize>(
    names: Vec<String>,
    may_miss: bool,
    format: &Format,
    ask: impl AsyncFn(String) -> Result<T, ClientError>,
) -> anyhow::Result<Answer> {
    let removed = each(names, async |name| match ask(name.clone()).await {
        Err(ClientError::Refused(error)) if may_miss && error.kind == ErrorKind::NotFound => {
            Ok(None)
        }
        removed => Ok(Some((name, removed?))),
    });
    let Answered { answers, problems } = removed.await?;
    let (names, answers): (Vec<String>, Vec<T>) = answers.into_iter().flatten().unzip();
    let removed = Answered { answers, problems };
    Ok(removed.list(format, |_| output::names(&names))?)
}

impl<T: Serialize> Answered<T> {
    pub(super) fn list(
        self,
        format: &Format,
        as_text: impl FnOnce(&[T]) -> String,
    ) -> Result<Answer, OutputError> {
        Ok(Answer {
            text: output::list(&self.answers, format, as_text)?,
            problems: self.problems,
            ..Answer::default()
        })
    }
}

impl<R: Row + Clone> Answered<Vec<R>> {
    /// If every name was rejected, there is no table, not even its header.
    pub(super) fn rows(self, list: List, format: &Format) -> Result<Answer, OutputError> {
        let text = if self.answers.is_empty() && !matches!(format, Format::Json) {
            String::new()
        } else {
            listed(&self.answers.concat(), list, format)?
        };
        Ok(Answer {
            text,
            problems: self.problems,
            ..Answer::default()
        })
    }
}
