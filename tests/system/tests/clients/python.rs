//! The Kubernetes client for Python.

use husk_prerequisites::python_client;

use crate::clients::cluster::{self, PLAIN, client, stdout};

#[test]
fn manages_and_enters_a_pod() {
    let Some(python) = python_client::interpreter() else { return };
    let Some(world) = cluster::start() else { return };
    let output = stdout(client(&world, python).args(["-c", include_str!("python_client.py"), PLAIN]));
    assert_eq!(output, "done\n");
}
