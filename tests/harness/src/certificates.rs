//! The certificates and the first token of a test cluster.

use std::path::{Path, PathBuf};

use brama_node::security::token;
use brama_tls::issue::{self, Issued};
use brama_tls::{ClientFiles, ClientTls, Identity};
use toml::Table;

use crate::spec::set;

/// Days until a certificate expires.
const DAYS: u32 = 30;

/// A CA in a directory, which issues certificates to nodes and clients. All methods panic if a file
/// cannot be written.
#[derive(Debug)]
pub struct Certificates {
    folder: PathBuf,
    cluster: String,
    token: String,
}

impl Certificates {
    /// Creates the directory and the CA. The cluster has the default name.
    pub fn new(folder: PathBuf) -> Self {
        Self::of_cluster("brama", folder)
    }

    /// Creates the directory and the CA of a cluster with this name.
    pub fn of_cluster(name: &str, folder: PathBuf) -> Self {
        std::fs::create_dir_all(&folder).expect("a directory");
        let certificates = Self {
            folder,
            cluster: name.to_owned(),
            token: token::generate("first"),
        };
        let ca = certificates.replace_ca();
        certificates.trust(&[&ca]);
        certificates
    }

    /// A token with all rights, which a cluster has from the beginning.
    pub fn first_token(&self) -> &str {
        &self.token
    }

    /// The path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Creates a new CA, which signs all further certificates. Returns its certificate, which
    /// nobody trusts yet.
    pub fn replace_ca(&self) -> String {
        let Issued { certificate, key } = issue::ca(DAYS).expect("a CA");
        self.write("ca.key", &key);
        certificate
    }

    /// Lets nodes and clients trust these CAs, and no others.
    pub fn trust(&self, certificates: &[&str]) {
        self.write("ca.crt", &certificates.concat());
    }

    /// Writes `<name>.crt` and `<name>.key`.
    pub fn issue(&self, name: &str, identity: &Identity) {
        let key = std::fs::read_to_string(self.path("ca.key")).expect("the key of the CA");
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
        let issued = issue::certificate(&key, identity, &hosts, DAYS).expect("a certificate");
        self.write(&format!("{name}.key"), &issued.key);
        self.write(&format!("{name}.crt"), &issued.certificate);
    }

    /// Writes the certificate of a node.
    pub fn issue_node(&self, id: u64) {
        self.issue(&format!("node{id}"), &Identity::node(&self.cluster, id));
    }

    /// Writes the certificate of a client, and returns how it connects with it.
    pub fn issue_client(&self, name: &str) -> ClientTls {
        let identity = Identity::client(&self.cluster, name).expect("a name");
        self.issue(name, &identity);
        let own = (
            self.path(&format!("{name}.crt")),
            self.path(&format!("{name}.key")),
        );
        self.client(Some(own))
    }

    /// How clients connect, with a certificate and its key or without.
    pub fn client(&self, certificate: Option<(PathBuf, PathBuf)>) -> ClientTls {
        let files = ClientFiles {
            ca: self.path("ca.crt"),
            certificate,
        };
        ClientTls::load(files).expect("the files can be used")
    }

    /// Adds `[security]` with a new certificate to the configuration of a node.
    pub fn secure(&self, file: &mut Table, id: u64, mode: &str) {
        self.issue_node(id);
        let path = |name: String| self.path(&name).display().to_string();
        set(file, "security", "mode", mode);
        set(file, "security", "ca_file", path("ca.crt".to_owned()));
        set(file, "security", "cert_file", path(format!("node{id}.crt")));
        set(file, "security", "key_file", path(format!("node{id}.key")));
        let hash = hex::encode(token::hash(&self.token));
        set(file, "security", "first_token_hash", hash);
    }

    fn write(&self, name: &str, text: &str) {
        write(&self.path(name), text);
    }
}

fn write(path: &Path, text: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, text).expect("a file");
    std::fs::rename(&new, path).expect("a file");
}
