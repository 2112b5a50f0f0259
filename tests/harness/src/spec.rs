//! The configuration of a node: its id, its addresses and its files.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::ports::Port;

/// What differs from node to node.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// `node.id`.
    pub id: u64,
    /// `node.client_listen`.
    pub client: SocketAddr,
    /// `node.peer_listen`.
    pub peer: SocketAddr,
    /// `node.peer_address`, which can differ from the address at which the node listens.
    pub peer_address: SocketAddr,
    /// The folder with the configuration, the log and the data.
    pub folder: PathBuf,
}

/// How a node becomes a member of a cluster.
#[derive(Clone, Debug)]
pub enum Origin {
    /// It creates a cluster with these members, by id and peer address.
    Members(Vec<(u64, SocketAddr)>),
    /// It joins the cluster of one of these peer addresses.
    Join(Vec<SocketAddr>),
}

/// How long followers wait for their leader before they elect another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ElectionTimeout {
    /// Longer than any wait of a test, so a busy machine causes no election. A new cluster has a
    /// leader at once all the same, and a leader that stops hands over.
    #[default]
    Long,
    /// At most two seconds, for a test that kills or cuts off a leader, or restarts or restores a
    /// majority. Such a test must not assume that a leader stays.
    Short,
    /// The default of the product, for benchmarks.
    Production,
}

impl ElectionTimeout {
    /// The keys of the section `raft`, with their values.
    pub fn settings(self) -> &'static [(&'static str, &'static str)] {
        // Default heartbeats would be more than a third of the work of an idle cluster.
        const HEARTBEAT: (&str, &str) = ("heartbeat_interval", "300ms");
        match self {
            Self::Long => &[
                ("election_timeout_min", "45s"),
                ("election_timeout_max", "60s"),
                HEARTBEAT,
            ],
            Self::Short => &[
                ("election_timeout_min", "1500ms"),
                ("election_timeout_max", "2s"),
                HEARTBEAT,
            ],
            Self::Production => &[],
        }
    }

    /// Sets these keys in a configuration.
    pub fn apply(self, file: &mut Table) {
        for (key, value) in self.settings() {
            set(file, "raft", key, *value);
        }
    }
}

impl NodeSpec {
    /// A node with free ports on loopback. Its folder is `node<id>` in `folder`. The ports are
    /// reserved as long as the returned [`Port`]s exist.
    ///
    /// # Errors
    /// If there is no free port, or the folder cannot be created.
    pub fn on_loopback(id: u64, folder: &Path) -> io::Result<(Self, [Port; 2])> {
        let ports = [Port::reserve()?, Port::reserve()?];
        let [client, peer] = ports.each_ref().map(Port::address);
        let folder = folder.join(format!("node{id}"));
        std::fs::create_dir_all(&folder)?;
        let spec = Self {
            id,
            client,
            peer,
            peer_address: peer,
            folder,
        };
        Ok((spec, ports))
    }

    /// The path of the configuration file.
    pub fn config_path(&self) -> PathBuf {
        self.folder.join("node.toml")
    }

    /// The path of the log, which contains the output of all processes of this node.
    pub fn log_path(&self) -> PathBuf {
        self.folder.join("node.log")
    }

    /// `node.data_dir`.
    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Writes the configuration file: `settings`, and what this type contains.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_config(&self, origin: &Origin, settings: &Table) -> io::Result<()> {
        let mut file = settings.clone();
        set(&mut file, "node", "id", self.id.cast_signed());
        set(
            &mut file,
            "node",
            "data_dir",
            self.data_dir().display().to_string(),
        );
        set(&mut file, "node", "client_listen", self.client.to_string());
        set(&mut file, "node", "peer_listen", self.peer.to_string());
        set(&mut file, "node", "peer_address", self.peer_address.to_string());
        match origin {
            Origin::Members(members) => {
                let member = |(id, peer): &(u64, SocketAddr)| {
                    Table::from_iter([
                        ("id".to_owned(), Value::from(id.cast_signed())),
                        ("peer".to_owned(), peer.to_string().into()),
                    ])
                };
                let members: Vec<Table> = members.iter().map(member).collect();
                set(&mut file, "cluster", "members", members);
            }
            Origin::Join(seeds) => {
                let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
                set(&mut file, "cluster", "join", seeds);
            }
        }
        std::fs::write(self.config_path(), file.to_string())
    }
}

impl Origin {
    /// The nodes create a cluster.
    pub fn members<'a>(nodes: impl IntoIterator<Item = &'a NodeSpec>) -> Self {
        let nodes = nodes.into_iter();
        Self::Members(nodes.map(|node| (node.id, node.peer_address)).collect())
    }

    /// A node joins the cluster of these nodes.
    pub fn join<'a>(nodes: impl IntoIterator<Item = &'a NodeSpec>) -> Self {
        Self::Join(nodes.into_iter().map(|node| node.peer_address).collect())
    }
}

/// Sets a key in a section of a configuration.
///
/// # Panics
/// If `section` is not a section.
pub fn set(file: &mut Table, section: &str, key: &str, value: impl Into<Value>) {
    let section = file
        .entry(section)
        .or_insert_with(|| Value::Table(Table::new()))
        .as_table_mut()
        .expect("a section");
    section.insert(key.to_owned(), value.into());
}
