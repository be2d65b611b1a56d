//! The signed repository, through a web server on the host itself.

use crate::{A, Scene, documents::Document, named};

/// The same package with a lower version.
const INSTALL_EARLIER: &str = "cd /tmp; dpkg-deb --raw-extract /share/overlay.deb earlier
    sed --in-place 's/^Version: .*/&~earlier/' earlier/DEBIAN/control
    dpkg-deb --build -Znone earlier earlier.deb; apt-get install --yes ./earlier.deb";

#[test]
#[ignore = "`cargo xtask test engines` makes the repository"]
fn apt_installs_and_upgrades_from_the_repository_unless_it_was_changed() {
    let (scene, page) = (Scene::boot(&["a"]), Document::read("docs/install.md"));
    scene
        .0
        .share(&named("OVERLAY_REPOSITORY"), "repository")
        .expect("a copy");
    let server = include_str!("../containers/files.py");
    scene.sh(A, &format!(
        "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*; cat >/share/repository/serve.py <<'END'\n{server}END
        docker run --detach --network host --volume /share/repository:/files box:1 python3 -S /files/serve.py"
    ));
    let add = page
        .says("curl --fail --output /etc/apt/sources.list.d/overlay.sources $URL/overlay.sources");
    scene.await_success(A, &format!("URL=http://127.0.0.1:8000; {add}"));
    let works = "systemctl is-active overlay-agent >&2; dpkg-query --show --showformat='${Version}' overlay";

    scene.sh(
        A,
        &format!("{} --yes", page.says("apt update && apt install overlay")),
    );
    assert_eq!(scene.sh(A, works), env!("CARGO_PKG_VERSION"));

    scene.sh(
        A,
        &format!("apt-get purge --yes overlay; {INSTALL_EARLIER}; apt-get upgrade --yes"),
    );
    assert_eq!(scene.sh(A, works), env!("CARGO_PKG_VERSION"));

    let said = scene.sh(
        A,
        "sed --in-place 's/^Origin: overlay/Origin: other/' /share/repository/deb/InRelease; rm -r /var/lib/apt/lists
        ! apt-get update 2>&1",
    );
    assert!(said.contains("is not signed"), "{said}");
}
