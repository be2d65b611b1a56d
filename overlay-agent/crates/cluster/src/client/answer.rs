//! Reads managers' responses.

use std::{error::Error, net::SocketAddr};

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use super::{
    ClientError,
    connection::{Connection, Exchange, broken},
};
use crate::server::{ErrorBody, ErrorKind, ServerError};

/// Maximum size of a response. Responses are short, except sealed backups of very large swarms.
const MAX_SIZE: usize = 256 << 20;

/// Reads the whole body. Also returns the connection if it can be reused.
pub(super) async fn receive(
    manager: SocketAddr,
    exchange: Exchange,
) -> Result<(Bytes, Option<Connection>), ClientError> {
    let Exchange {
        response,
        mut connection,
    } = exchange;
    let body = Limited::new(response.into_body(), MAX_SIZE)
        .collect()
        .await
        .map_err(|error| unreadable(manager, error))?;
    let is_usable = connection.is_usable().await;
    Ok((body.to_bytes(), is_usable.then_some(connection)))
}

pub(super) fn parse<T: DeserializeOwned>(
    manager: SocketAddr,
    body: &[u8],
) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|source| ClientError::InvalidResponse { manager, source })
}

/// The error for a status other than 200.
pub(super) fn refusal(manager: SocketAddr, status: StatusCode, body: &[u8]) -> ClientError {
    let kind = ErrorKind::from_status(status.as_u16());
    let error = match serde_json::from_slice(body) {
        Ok(ErrorBody {
            error,
            help,
            leader,
        }) => ServerError {
            kind,
            error,
            help,
            leader,
        },
        Err(_not_ours) => {
            ServerError::new(kind, format!("the manager responded with status {status}"))
        }
    };
    ClientError::Refused { manager, error }
}

fn unreadable(manager: SocketAddr, error: Box<dyn Error + Send + Sync>) -> ClientError {
    match error.downcast::<hyper::Error>() {
        Ok(source) => broken(manager, *source),
        Err(error) if error.is::<LengthLimitError>() => ClientError::TooLong { manager },
        Err(_other) => ClientError::TimedOut { manager },
    }
}
