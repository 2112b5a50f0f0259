//! Both kinds of clusters start, restart nodes, and end with the test.

use std::collections::HashSet;
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};

use brama_harness::ports::Port;
use brama_harness::spec::ElectionTimeout;
use brama_harness::{in_process, processes};

fn is_free(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_ok()
}

#[test]
fn a_reserved_port_is_free_for_a_node_and_for_no_other_test() {
    let ports: Vec<_> = (0..500).map(|_| Port::reserve().expect("a free port")).collect();
    let addresses: HashSet<_> = ports.iter().map(Port::address).collect();
    assert_eq!(addresses.len(), ports.len(), "all differ");
    assert!(addresses.iter().copied().all(is_free));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_in_the_process_restarts_and_another_one_joins() {
    let options = in_process::Options {
        file: "[limits]\nmax_events = 50\nmax_connections = 7".to_owned(),
        links: true,
        ..Default::default()
    };
    let mut cluster = in_process::Cluster::start(options.with(&[("limits.max_events", "60")])).await;
    let limits = &cluster.config(0).limits;
    assert_eq!((limits.cluster.max_events, limits.max_connections), (60, 7));
    assert_ne!(cluster.address(0), cluster.node(0).client_address());

    cluster.stop_node(0).await;
    assert!(is_free(cluster.config(0).node.client_listen));
    cluster.start_node(0).await;
    cluster.ready().await;
    let joined = cluster.join().await;
    cluster.ready().await;
    assert_eq!((joined, cluster.leader().await), (1, 0));
    cluster.stop().await;
}

#[test]
fn nodes_in_the_process_end_when_the_test_panics() {
    let mut addresses = Vec::new();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let test = AssertUnwindSafe(|| {
        // As in `#[tokio::test]`, the runtime is dropped after the panic.
        let runtime = runtime;
        runtime.block_on(async {
            let cluster = in_process::Cluster::start(in_process::Options {
                nodes: 3,
                ..Default::default()
            })
            .await;
            for i in 0..3 {
                let node = &cluster.config(i).node;
                addresses.extend([node.client_listen, node.peer_listen]);
            }
            assert!(!addresses.iter().copied().any(is_free));
            panic!("as intended");
        })
    });
    catch_unwind(test).expect_err("it panics");
    assert_eq!(addresses.len(), 6);
    assert!(addresses.iter().copied().all(is_free));
}

#[test]
fn processes_restart_and_end_when_the_test_panics() {
    let binary = processes::find_binary().expect("the binary");
    let mut addresses = Vec::new();
    let test = AssertUnwindSafe(|| {
        let options = processes::Options {
            binary,
            nodes: 3,
            election_timeout: ElectionTimeout::Short,
            file: "log.format = 'json'".to_owned(),
            join: Vec::new(),
        };
        let cluster = processes::Cluster::start(&options);
        cluster.kill_node(0);
        assert!(is_free(cluster.node(0).spec.client));
        cluster.start_node(0);
        cluster.wait_until_ready();
        assert_eq!(cluster.stop_node(0).code(), Some(0));
        cluster.wait_for_log(0, r#""message":"stopped""#);

        // Another process took the port.
        let taken = TcpListener::bind(cluster.node(0).spec.peer).expect("the port is free");
        cluster.start_node(0);
        assert_eq!(cluster.wait_for_exit(0).code(), Some(1));
        let error = cluster.node(0).check().expect_err("it has ended");
        assert!(error.is::<processes::PortTaken>(), "{error}");
        drop(taken);

        addresses.extend((0..3).map(|i| cluster.node(i).spec.client));
        assert_eq!(addresses.iter().filter(|address| is_free(**address)).count(), 1);
        panic!("as intended");
    });
    catch_unwind(test).expect_err("it panics");
    assert_eq!(addresses.len(), 3);
    assert!(addresses.iter().copied().all(is_free));
}
