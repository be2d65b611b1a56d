//! A signed repository for apt and dnf, as files for any web server.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    files,
    packages::{self, Install},
    process, workspace,
};

/// The public key, among the repository's files.
const KEY: &str = "overlay.asc";

/// Where the tests serve their repository.
const TEST_URL: &str = "http://127.0.0.1:8000";

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Also make a repository for apt and dnf, signed with this secret key of gpg's, which must have no passphrase
    #[arg(long, value_name = "FILE", requires = "url")]
    pub(super) signing_key: Option<PathBuf>,

    /// The address at which the repository will be served
    #[arg(long, value_name = "URL", requires = "signing_key")]
    pub(super) url: Option<String>,

    /// Build nothing, and make the repository of the packages in this directory
    #[arg(long, value_name = "DIR", requires = "signing_key")]
    pub(super) from: Option<PathBuf>,
}

/// A directory of gpg's with one secret key. It is removed afterwards.
pub(super) struct Signer {
    home: PathBuf,
}

impl Signer {
    pub(super) fn with_key(file: &Path, install: Install) -> Result<Self> {
        let signer = Self::empty(install)?;
        let mut gpg = signer.gpg(&["--import"]);
        gpg.arg(file);
        process::output(gpg)
            .with_context(|| format!("could not read the key in {}", file.display()))?;
        signer.fingerprint()?;
        Ok(signer)
    }

    fn empty(install: Install) -> Result<Self> {
        packages::ensure(
            &["apt-utils", "createrepo-c", "gpg", "gpg-agent", "rpm"],
            install,
        )?;
        // The path of the agent's socket must be short, and only its owner may enter the directory.
        let mut mktemp = Command::new("mktemp");
        mktemp.arg("--directory");
        let home = process::output(mktemp)?.trim().into();
        Ok(Self { home })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("GNUPGHOME", &self.home);
        command
    }

    fn gpg(&self, arguments: &[&str]) -> Command {
        let mut gpg = self.command("gpg");
        gpg.args([
            "--batch",
            "--armor",
            "--pinentry-mode=loopback",
            "--passphrase=",
        ]);
        gpg.args(arguments);
        gpg
    }

    fn fingerprint(&self) -> Result<String> {
        let listed = process::output(self.gpg(&["--with-colons", "--list-secret-keys"]))?;
        let found = listed.lines().find_map(|it| it.strip_prefix("fpr:"));
        let found = found
            .context("the file has no secret key; write one with `gpg --export-secret-keys`")?;
        Ok(found.trim_matches(':').to_owned())
    }

    fn sign(&self, how: &str, file: &Path, signed: &Path) -> Result<()> {
        let mut gpg = self.gpg(&["--digest-algo=SHA256", how, "--output"]);
        gpg.arg(signed).arg(file);
        process::output(gpg).map(drop)
    }

    /// Writes `target/package/NAME`. `packages` may have other files, too.
    pub(super) fn write(&self, name: &str, packages: &[PathBuf], url: &str) -> Result<PathBuf> {
        let root = workspace::target_dir("package").join(name);
        files::remove_directory(&root)?;
        let copy = |kind: &str| {
            let mut copies = Vec::new();
            for package in packages
                .iter()
                .filter(|it| it.extension().is_some_and(|it| it == kind))
            {
                let copy = root
                    .join(kind)
                    .join(package.file_name().unwrap_or_default());
                files::copy(package, &copy)?;
                copies.push(copy);
            }
            ensure!(
                !copies.is_empty(),
                "there is no .{kind} file for the repository"
            );
            Ok(copies)
        };
        copy("deb")?;
        self.index_for_apt(&root.join("deb"))?;
        self.index_for_dnf(&root.join("rpm"), &copy("rpm")?)?;

        let (key, url) = (
            process::output(self.gpg(&["--export"]))?,
            url.trim_end_matches('/'),
        );
        files::write(&root.join(KEY), &key)?;
        // A field of several lines has a dot for an empty one.
        let inline = key.trim_end().replace("\n\n", "\n.\n").replace('\n', "\n ");
        let sources = format!("Types: deb\nURIs: {url}/deb\nSuites: ./\nSigned-By:\n {inline}\n");
        files::write(&root.join("overlay.sources"), &sources)?;
        let repo = format!(
            "[overlay]\nname=overlay\nbaseurl={url}/rpm\ngpgcheck=1\nrepo_gpgcheck=1\ngpgkey={url}/{KEY}\n"
        );
        files::write(&root.join("overlay.repo"), &repo)?;
        Ok(root)
    }

    fn index_for_apt(&self, directory: &Path) -> Result<()> {
        for (kind, file) in [("packages", "Packages"), ("release", "Release")] {
            let mut archive = Command::new("apt-ftparchive");
            archive
                .current_dir(directory)
                .arg("-oAPT::FTPArchive::Release::Origin=overlay")
                .args([kind, "."]);
            files::write(&directory.join(file), &process::output(archive)?)?;
        }
        self.sign(
            "--clearsign",
            &directory.join("Release"),
            &directory.join("InRelease"),
        )
    }

    fn index_for_dnf(&self, directory: &Path, packages: &[PathBuf]) -> Result<()> {
        let mut rpmsign = self.command("rpmsign");
        rpmsign.args(["--addsign", "--define=__gpg /usr/bin/gpg"]);
        rpmsign.arg(format!("--define=_gpg_name {}", self.fingerprint()?));
        rpmsign.args(packages);
        process::output(rpmsign)?;
        let mut createrepo = Command::new("createrepo_c");
        createrepo.arg(directory);
        process::output(createrepo)?;
        let index = directory.join("repodata/repomd.xml");
        self.sign("--detach-sign", &index, &index.with_extension("xml.asc"))
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        // GnuPG's agent ends when its directory is gone.
        if let Err(error) = files::remove_directory(&self.home) {
            eprintln!("warning: a copy of the secret key is left: {error:#}");
        }
    }
}

/// A repository with a key that nobody keeps.
pub(crate) fn for_tests(packages: &[PathBuf], install: Install) -> Result<PathBuf> {
    let signer = Signer::empty(install)?;
    process::output(signer.gpg(&["--quick-generate-key", "test", "rsa2048", "sign"]))?;
    signer.write("test-repository", packages, TEST_URL)
}
