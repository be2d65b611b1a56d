//! Loads and checks a configuration file.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf, absolute},
};

use overlay_files::TextError;
use overlay_model::{Desired, Node};
use serde::de::IgnoredAny;

use super::{
    Cluster, DEFAULT_FILE, Settings, SettingsError, StaticCluster, datapath, dns, docker, dotted,
    encryption,
    endpoint::{self, EndpointFile},
    entries::{self, Fault},
    locate, metrics, nesting, network, node, outside,
    problem::{Location, Problem, ValueError, ValueErrors, names},
    services, swarm,
    text::{self, YamlMistake},
    typed,
};

impl Settings {
    /// Loads the configuration file `config`, or [`DEFAULT_FILE`]. Without either, the agent waits to become part of
    /// a swarm.
    ///
    /// # Errors
    /// The first error in the file, with its key and line and how to fix it.
    pub fn load(
        config: Option<&Path>,
        data_dir: impl Into<PathBuf>,
        run_dir: impl Into<PathBuf>,
    ) -> Result<Self, SettingsError> {
        let path = config.unwrap_or(Path::new(DEFAULT_FILE));
        let text = match text::configuration(path) {
            Ok(text) => text,
            Err(TextError::Io(error))
                if config.is_none() && error.kind() == io::ErrorKind::NotFound =>
            {
                String::new()
            }
            Err(source) => {
                let path = path.to_owned();
                return Err(SettingsError::Read { path, source });
            }
        };
        Self::parse(&text, path, data_dir, run_dir)
    }

    /// This node's name as the file and the host have it now; `None` while the file has an error.
    pub fn current_name(&self) -> Option<String> {
        let file = Some(self.file.as_path()).filter(|file| *file != Path::new(DEFAULT_FILE));
        let now = Self::load(file, &self.data_dir, &self.run_dir);
        now.ok().map(|now| now.node)
    }

    /// Checks the text of a configuration. `path` is for error messages, and files of endpoints are relative to its
    /// directory.
    ///
    /// # Errors
    /// As for [`Settings::load`].
    pub fn parse(
        text: &str,
        path: &Path,
        data_dir: impl Into<PathBuf>,
        run_dir: impl Into<PathBuf>,
    ) -> Result<Self, SettingsError> {
        let directories = [
            make_absolute(data_dir.into())?,
            make_absolute(run_dir.into())?,
        ];
        check_text(Source { text, path }, directories).map_err(|mut errors| errors.swap_remove(0))
    }

    /// Finds the errors in a configuration file and the files that it names, in the order of their lines. Nothing is
    /// started.
    ///
    /// # Errors
    /// At least one. After a value of a wrong type or a missing key, nothing more is checked.
    pub fn check(path: &Path) -> Result<Self, Vec<SettingsError>> {
        let text = text::configuration(path).map_err(|source| {
            let path = path.to_owned();
            vec![SettingsError::Read { path, source }]
        })?;
        let directories = [PathBuf::new(), PathBuf::new()];
        check_text(Source { text: &text, path }, directories).map_err(|mut errors| {
            errors.sort_by_key(|error| (error.line().is_none(), error.line()));
            errors
        })
    }
}

#[derive(Clone, Copy)]
struct Source<'a> {
    text: &'a str,
    path: &'a Path,
}

/// The settings, or at least one error. Unknown keys come first, because a misspelt key causes other errors.
fn check_text(
    source: Source<'_>,
    directories: [PathBuf; 2],
) -> Result<Settings, Vec<SettingsError>> {
    let Source { text, path } = source;
    if let Some(mistake) = nesting::too_deep(text) {
        return Err(vec![explained(mistake, path)]);
    }
    let expanded = dotted::expand(text).map_err(|mistake| vec![explained(mistake, path)])?;
    let (file, faults) = entries::read(text, expanded.as_deref());
    let faults = faults.into_iter().map(|it| entry_error(it, text, path));
    let Some(file) = file else {
        return Err(match serde_yaml::from_str::<IgnoredAny>(text) {
            Ok(_) => faults.collect(),
            Err(error) => vec![syntax_error(error, text, path)],
        });
    };
    match check_file(file, source, directories) {
        Ok(settings) if faults.len() == 0 => Ok(settings),
        Ok(_) => Err(faults.collect()),
        Err(more) => Err(faults.chain(more).collect()),
    }
}

fn explained(YamlMistake { line, what }: YamlMistake, path: &Path) -> SettingsError {
    let path = path.to_owned();
    SettingsError::YamlMistake { path, line, what }
}

fn entry_error(fault: Fault, text: &str, path: &Path) -> SettingsError {
    let path = path.to_owned();
    match text::mistake(text, fault.line) {
        Some(mistake) => explained(mistake, &path),
        None => SettingsError::Entry {
            path,
            line: fault.line,
            text: fault.text,
        },
    }
}

fn syntax_error(source: serde_yaml::Error, text: &str, path: &Path) -> SettingsError {
    let path = path.to_owned();
    let line = source.location().map(|location| location.line());
    match text::mistake(text, line) {
        Some(mistake) => explained(mistake, &path),
        None => SettingsError::Syntax { path, source },
    }
}

fn host_name() -> Result<String, SettingsError> {
    let name = nix::unistd::gethostname();
    let name = name.map_err(|source| SettingsError::HostName { source })?;
    Ok(name.to_string_lossy().into_owned())
}

fn make_absolute(path: PathBuf) -> Result<PathBuf, SettingsError> {
    absolute(&path).map_err(|source| SettingsError::Directory { path, source })
}

fn read_endpoint_files(
    nodes: &[typed::Node],
    config: &Path,
    errors: &mut Vec<SettingsError>,
) -> Vec<EndpointFile> {
    let beside = config.parent().unwrap_or(Path::new(""));
    let mut files = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let Some(named) = &node.endpoints_from else {
            continue;
        };
        let path = beside.join(named);
        match text::endpoints(&path) {
            Ok(text) => files.push(EndpointFile {
                node: index,
                path,
                text,
            }),
            Err(source) => {
                let node = node.name.clone();
                errors.push(SettingsError::ReadEndpoints { node, path, source });
            }
        }
    }
    files
}

fn with_line(error: ValueError, file: Source<'_>, names: &locate::Names) -> SettingsError {
    let source = error.problem;
    match error.location {
        Location::Key(key) => {
            // If the key is not there, the nearest one around it is.
            let mut steps = locate::path_of(names, &key);
            let mut line = None;
            while line.is_none() && !steps.is_empty() {
                line = locate::line_of(file.text, &steps);
                steps.pop();
            }
            SettingsError::Invalid {
                path: file.path.to_owned(),
                line,
                key,
                source,
            }
        }
        Location::Line { path, line } => SettingsError::InvalidLine { path, line, source },
    }
}

/// Checks all values; returns every error.
fn check_file(
    typed: typed::File,
    source: Source<'_>,
    directories: [PathBuf; 2],
) -> Result<Settings, Vec<SettingsError>> {
    let node = match &typed.node {
        Some(node) => node.clone(),
        None => host_name().map_err(|error| vec![error])?,
    };
    let nodes = typed.cluster.nodes.as_deref().unwrap_or_default();
    let mut errors = Vec::new();
    let files = read_endpoint_files(nodes, source.path, &mut errors);
    let names = locate::Names::of(&typed.cluster);
    let mut invalid = ValueErrors::default();
    let settings = check(typed, node, source.path, &files, directories, &mut invalid);
    let refused = invalid.into_vec().into_iter().take(entries::MOST);
    errors.extend(refused.map(|error| with_line(error, source, &names)));
    match settings {
        Some(settings) if errors.is_empty() => Ok(settings),
        Some(_) | None => Err(errors),
    }
}

fn check(
    typed: typed::File,
    node: String,
    file: &Path,
    files: &[EndpointFile],
    [data_dir, run_dir]: [PathBuf; 2],
    errors: &mut ValueErrors,
) -> Option<Settings> {
    let port = errors.keep(datapath::port(typed.datapath.port));
    let event_sample = errors.keep(datapath::event_sample(typed.events.sample));
    let audit_interval = errors.keep(datapath::audit_interval(typed.audit_interval));
    let outside = errors.keep(outside::check(&typed.outside));
    let encryption = errors.keep(encryption::check(&typed.encryption));
    let keys = typed.encryption.keys;
    errors.keep(encryption::check_keys(&typed.cluster, keys));
    let dns = dns::check(&typed.dns, errors);
    let metrics = errors.keep(metrics::check(typed.metrics.listen.as_deref()));
    let docker = docker::check(typed.docker, errors);
    let cluster = match typed.cluster.mode {
        typed::Mode::Static => {
            static_cluster(typed.cluster, &node, files, errors).map(Cluster::Static)
        }
        typed::Mode::Swarm => swarm::check(&typed.cluster, &node, errors).map(Cluster::Swarm),
    };
    let needed = match &cluster {
        Some(Cluster::Static(cluster)) => datapath::Needed::by(cluster),
        Some(Cluster::Swarm(_)) | None => datapath::Needed::default(),
    };
    let balances_sockets = services::balances_sockets(&typed.services);
    let limits = datapath::limits(&typed.datapath.limits, needed, balances_sockets, errors);
    let services = services::check(typed.services, errors);
    Some(Settings {
        lane_port: crate::swarm::GOSSIP_PORT as u16,
        translated_address: None,
        limits,
        encap: typed.datapath.encap,
        attach: typed.datapath.attach,
        interfaces: typed.datapath.interfaces,
        node,
        cluster: cluster?,
        port: port?,
        event_sample: event_sample?,
        services: services?,
        audit_interval: audit_interval?,
        outside: outside?,
        encryption: encryption?,
        dns: dns?,
        metrics: metrics?,
        docker: docker?,
        file: file.to_owned(),
        data_dir,
        run_dir,
    })
}

fn static_cluster(
    cluster: typed::Cluster,
    this: &str,
    files: &[EndpointFile],
    errors: &mut ValueErrors,
) -> Option<StaticCluster> {
    swarm::reject_keys(&cluster, errors);
    let Some(typed_nodes) = cluster.nodes else {
        errors.add(Problem::NoNodes.at_key("cluster.nodes"));
        return None;
    };
    let node::Addresses {
        addresses,
        overhead,
    } = node::addresses(&typed_nodes, errors);
    let this_at = typed_nodes.iter().position(|node| node.name == this);
    if this_at.is_none() {
        let known = names(typed_nodes.iter().map(|node| node.name.as_str()));
        let name = this.to_owned();
        errors.add(Problem::NotANode { name, known }.at_key("node"));
    }
    let typed_networks = cluster.networks.unwrap_or_default();
    let networks = network::check_all(&typed_networks, overhead, errors);
    let by_name: BTreeMap<_, _> = networks
        .iter()
        .map(|known| (known.network.name.as_str(), &known.network))
        .collect();
    let blocks = node::blocks(&typed_nodes, &by_name, errors);
    let exact = endpoint::check_all(&typed_nodes, &addresses, files, &by_name, errors);
    // A network with an error still counts as defined.
    let is_missing = |name: &str| typed_networks.iter().all(|network| network.name != name);
    errors.retain(|problem| {
        if let Problem::NoNetwork { name, .. } = problem {
            is_missing(name)
        } else {
            true
        }
    });
    let this = *addresses.get(this_at?)?;
    let parts = addresses.into_iter().zip(blocks);
    let mut nodes: Vec<Node> = typed_nodes
        .into_iter()
        .zip(parts)
        .map(|(typed, (address, blocks))| Node {
            name: typed.name,
            address,
            blocks,
        })
        .collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let desired = Desired {
        ingress: None,
        this,
        nodes,
        networks,
    };
    Some(StaticCluster {
        desired,
        exact: exact.into(),
    })
}
