//! The networks that were migrated to this driver. Their names are the labels of a config, which outlasts the networks.

use std::collections::BTreeMap;

use overlay_docker::engine::{Engine, EngineError};

const CONFIG: &str = "overlay-ebpf-migrated";

pub(crate) async fn names(engine: &Engine) -> Result<Vec<String>, EngineError> {
    let config = engine.config(CONFIG).await?;
    Ok(config
        .into_iter()
        .flat_map(|it| it.labels.into_keys())
        .collect())
}

pub(super) async fn set(
    engine: &Engine,
    names: &[String],
    is_migrated: bool,
) -> Result<(), EngineError> {
    let config = engine.config(CONFIG).await?;
    let mut labels: BTreeMap<_, _> = config.iter().flat_map(|it| it.labels.clone()).collect();
    labels.retain(|name, _| !names.contains(name));
    if is_migrated {
        labels.extend(names.iter().map(|name| (name.clone(), String::new())));
    }
    match config {
        None if labels.is_empty() => Ok(()),
        None => engine.create_config(CONFIG, &labels).await,
        Some(config) if labels.is_empty() => engine.remove_config(&config.id).await,
        Some(config) if labels == config.labels => Ok(()),
        Some(config) => engine.relabel_config(&config, &labels).await,
    }
}
