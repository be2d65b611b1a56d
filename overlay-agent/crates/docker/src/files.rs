//! What Docker keeps about its swarm below its data directory. Its API does not answer while it starts containers after a
//! reboot, and never tells the data-path address.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use serde_json::Value;
use x509_parser::pem::parse_x509_pem;

/// Docker's default data directory.
pub const DEFAULT_ROOT: &str = "/var/lib/docker";

const CERTIFICATE: &str = "swarm/certificates/swarm-node.crt";
const STATE: &str = "swarm/docker-state.json";

/// Leads to the host's files from inside a plugin.
const HOST: &str = "/proc/1/root";

/// Options of `docker swarm init` and `join`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SwarmOptions {
    pub listen: Option<SocketAddr>,
    pub data_path: Option<IpAddr>,
}

/// This host's node ID, also while the swarm is locked. `None` outside a swarm, or if it cannot be read.
pub fn node_id(root: &Path) -> Option<String> {
    let (_, pem) = parse_x509_pem(&read(root, CERTIFICATE).ok()?).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

pub fn swarm_options(root: &Path) -> io::Result<SwarmOptions> {
    let state: Value = serde_json::from_slice(&read(root, STATE)?)?;
    let text = |key: &str| state[key].as_str().unwrap_or_default();
    Ok(SwarmOptions {
        listen: text("ListenAddr").parse().ok(),
        data_path: text("DataPathAddr").parse().ok(),
    })
}

fn read(root: &Path, name: &str) -> io::Result<Vec<u8>> {
    let path = root.join(name);
    let on_host = Path::new(HOST).join(path.strip_prefix("/").unwrap_or(&path));
    fs::read(&path).or_else(|error| fs::read(on_host).or(Err(error)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn the_node_and_its_addresses_are_read_without_docker() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        assert_eq!(node_id(root), None);
        let mut subject = CertificateParams::default();
        subject.distinguished_name.push(DnType::CommonName, "n0de");
        let certificate = subject.self_signed(&KeyPair::generate().unwrap()).unwrap();
        fs::create_dir_all(root.join("swarm/certificates")).unwrap();
        fs::write(root.join(CERTIFICATE), certificate.pem()).unwrap();
        let state =
            r#"{"ListenAddr": "[::]:2378", "AdvertiseAddr": "", "DataPathAddr": "198.51.100.1"}"#;
        fs::write(root.join(STATE), state).unwrap();

        assert_eq!(node_id(root).as_deref(), Some("n0de"));
        let options = swarm_options(root).unwrap();
        assert_eq!(options.listen.map(|it| it.port()), Some(2378));
        assert_eq!(options.data_path, Some([198, 51, 100, 1].into()));
    }
}
