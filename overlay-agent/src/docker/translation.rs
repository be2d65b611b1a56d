//! Docker's identifiers and errors in the cluster's terms, and the reverse. Pure.

use overlay_api::ApiError;
use overlay_docker::{
    engine::{Listing, Unreadable},
    plugin::DriverError,
};
use overlay_model::{ClusterService, ServiceId};

use crate::problems::Problem;

/// Labels networks and services of the cluster that Docker's swarm has, with Docker's identifier.
pub(super) const ORIGIN: &str = ClusterService::OF_DOCKER;

/// The cluster's identifier of a service of Docker's swarm. Docker's has 25 digits or letters, and rarely fits 128 bits.
pub(super) fn service_id(id: &str) -> ServiceId {
    let digits = id.chars().filter_map(|digit| digit.to_digit(36));
    ServiceId::from_random(digits.fold(0_u128, |bits, digit| {
        bits.wrapping_mul(36).wrapping_add(digit.into())
    }))
}

/// The objects of a list that could not be read. `kind` is Docker's word for them.
pub(super) fn unreadable<T>(kind: &str, listing: &Listing<T>) -> Vec<Problem> {
    let problem = |Unreadable { id, reason }: &Unreadable| {
        let id = id.as_deref().unwrap_or("without an ID");
        let detail = format!("could not read Docker's {kind} {id}: {reason}");
        Problem::new(detail, format!("upgrade overlay, or recreate the {kind}"))
    };
    listing.unreadable.iter().map(problem).collect()
}

/// The error as Docker shows it to the user.
pub(super) fn driver_error(error: ApiError) -> DriverError {
    let ApiError { error, help, .. } = error;
    DriverError(match help {
        Some(help) => format!("{error}; {help}"),
        None => error,
    })
}
