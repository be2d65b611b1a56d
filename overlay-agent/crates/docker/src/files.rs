//! What Docker keeps about its swarm below its data directory. Its API does not answer while it starts containers after a
//! reboot, and never tells the data-path address.

use std::{
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use crypto_secretbox::{KeyInit as _, XSalsa20Poly1305, aead::Aead as _};
use serde_json::Value;
use x509_parser::pem::parse_x509_pem;
use zeroize::Zeroizing;

/// Docker's default data directory.
pub const DEFAULT_ROOT: &str = "/var/lib/docker";

const CERTIFICATE: &str = "swarm/certificates/swarm-node.crt";
const KEY: &str = "swarm/certificates/swarm-node.key";
const STATE: &str = "swarm/docker-state.json";

/// Leads to the host's files from inside a plugin.
const HOST: &str = "/proc/1/root";

/// Options of `docker swarm init` and `join`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct SwarmOptions {
    pub listen: Option<SocketAddr>,
    pub data_path: Option<IpAddr>,
    /// The host's own address, as `init` has found it. Behind NAT, it is not the advertised one.
    pub local: Option<IpAddr>,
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
        local: text("LocalAddr").parse().ok(),
    })
}

/// The address that a container has asked for on a network. The API also shows one that Docker Swarm has chosen in that place.
pub fn fixed_address(root: &Path, container: &str, network: &str) -> io::Result<Option<IpAddr>> {
    let file = read(root, &format!("containers/{container}/config.v2.json"))?;
    let config: Value = serde_json::from_slice(&file)?;
    let endpoint = &config["NetworkSettings"]["Networks"][network];
    let address = endpoint["IPAMConfig"]["IPv4Address"].as_str();
    let address = address.filter(|_| endpoint["IPAMOperational"] != true);
    Ok(address.and_then(|it| it.parse().ok()))
}

/// The key with which this manager encrypts its files of Docker's store. It is in their backups, and outlasts rotations of
/// the tokens, the CA and the unlock key. `unlock_key` is only used with autolock.
pub fn store_key(root: &Path, unlock_key: &str) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = Zeroizing::new(read(root, KEY)?);
    let key = store_key_in(&file, unlock_key);
    key.ok_or_else(|| io::Error::other(format!("{KEY} has no header raft-dek of a known format")))
}

/// The header is a protobuf message: 1 is the cipher, if any, 2 the data, and 3 the nonce.
fn store_key_in(file: &[u8], unlock_key: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut lines = str::from_utf8(file).ok()?.lines();
    let header = lines.find_map(|line| line.strip_prefix("raft-dek: "))?;
    let message = Zeroizing::new(STANDARD.decode(header).ok()?);
    let key = match message.as_slice() {
        [0x12, 32, key @ ..] => key.get(..32)?.to_vec(),
        [0x08, 1, 0x12, 48, rest @ ..] => {
            let (secret, rest) = rest.split_at_checked(48)?;
            let nonce: &[u8; 24] = rest.strip_prefix(&[0x1a, 24])?.first_chunk()?;
            let unlock_key = STANDARD_NO_PAD.decode(unlock_key.strip_prefix("SWMKEY-1-")?);
            let cipher = XSalsa20Poly1305::new_from_slice(&Zeroizing::new(unlock_key.ok()?));
            cipher.ok()?.decrypt(nonce.into(), secret).ok()?
        }
        _ => return None,
    };
    Some(Zeroizing::new(key))
}

fn read(root: &Path, name: &str) -> io::Result<Vec<u8>> {
    read_on_host(&root.join(name))
}

pub(crate) fn read_on_host(path: &Path) -> io::Result<Vec<u8>> {
    let on_host = Path::new(HOST).join(path.strip_prefix("/").unwrap_or(path));
    fs::read(path).or_else(|error| fs::read(on_host).or(Err(error)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// Docker 28 wrote these headers for a test swarm, before and after autolock was turned off.
    #[test]
    fn the_key_of_the_store_is_the_same_with_and_without_autolock() {
        let locked = b"raft-dek: CAESMJ5nMg76gKNljY501y0+G4V0Ui+qT1kJKKNBkGBMOUsHwIiyhwarsohNxxPjWLfiCRoYR85Uchug7oHVEQbBeAakw1IU7q278xez";
        let plain = b"raft-dek: EiDrBvkh8QNM7HkggvQ5osVOepHVqZrirbu4HeLTAtCgkg==";
        let unlock_key = "SWMKEY-1-iPkbE0uv8Xp539DFQaLcM68QEFMUzfRYAeZiKAgykV8";

        let key = store_key_in(plain, "").unwrap();

        assert_eq!(store_key_in(locked, unlock_key), Some(key));
        assert_eq!(store_key_in(locked, &unlock_key.replace('i', "j")), None);
        assert_eq!(store_key_in(&plain[..30], ""), None);
    }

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
