//! The labels that containers inherit. Only the image tells them from a container's own, and the containerd image store
//! drops an image's record when its tag is built again. So they are saved when a container is created.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::ApiError;
use overlay_docker::engine::{Engine, EngineError, ListedContainer};
use overlay_model::chain;
use tracing::{debug, warn};

use crate::{
    agent::docker::{Records, records::ImageRecord},
    docker::labels::PREFIX,
    problems::Problem,
};

/// Images that Compose builds have the labels of their project and service, but not this one.
pub(super) const COMPOSE_CONFIGURATION: &str = "com.docker.compose.config-hash";

type Labels = BTreeMap<String, String>;

/// Whether it matters if a label comes from the image.
fn matters(label: &str) -> bool {
    label.starts_with(PREFIX) || label == COMPOSE_CONFIGURATION
}

fn need_image(labels: &Labels) -> bool {
    labels.keys().any(|label| matters(label))
}

/// The name of an image's record.
fn digest(image: &str) -> &str {
    image.rsplit(':').next().unwrap_or(image)
}

/// The labels of an image that matter.
pub(super) async fn labels(
    records: &Records,
    engine: &Engine,
    image: &str,
) -> Result<Labels, EngineError> {
    if let Some(saved) = records.images.get(digest(image)) {
        return Ok(saved.labels);
    }
    let mut labels = engine.image_labels(image).await?;
    labels.retain(|label, _| matters(label));
    let record = ImageRecord {
        labels: labels.clone(),
    };
    if let Err(error) = records.images.put(digest(image), record) {
        warn!(
            error = chain(&error),
            image, "could not save the labels of an image"
        );
    }
    Ok(labels)
}

/// `what` says what follows from an error of [`labels`].
pub(super) fn problem(what: &str, error: &EngineError) -> Problem {
    if error.is_not_found() {
        return Problem::new(
            format!("{what}: its image was removed before the agent could read its labels"),
            "create the container again",
        );
    }
    Problem::failed(
        &format!("{what}: could not inspect its image"),
        ApiError::internal(error),
    )
}

/// The images of those containers whose labels matter.
pub(super) fn of<'a>(
    containers: impl IntoIterator<Item = &'a ListedContainer>,
) -> BTreeSet<String> {
    let labelled = containers.into_iter().filter(|it| need_image(&it.labels));
    labelled.map(|it| it.image.clone()).collect()
}

/// Saves the labels of images, with one attempt for each.
pub(super) async fn save(records: &Records, engine: &Engine, images: BTreeSet<String>) {
    for image in images {
        if let Err(error) = labels(records, engine, &image).await {
            debug!(image, %error, "could not inspect a container's image");
        }
    }
}

/// Keeps only the labels of those images that these containers have.
pub(super) fn forget_unused(records: &Records, containers: &[ListedContainer]) {
    let used = of(containers);
    let used: BTreeSet<&str> = used.iter().map(|it| digest(it)).collect();
    for unused in records
        .images
        .all()
        .keys()
        .filter(|it| !used.contains(it.as_str()))
    {
        drop(records.images.take(unused));
    }
}
