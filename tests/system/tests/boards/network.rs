//! A board recovers when networks appear late, change or disappear. The routers and DHCP servers are QEMU's.

use crate::boards::board::{Board, until};
use crate::boards::monitor::Monitor;
use crate::boards::workstation::{Workstation, script};

#[test]
fn dhcp_handles_late_and_replaced_router() {
    let mut board = Board::new(Workstation::new());
    board.address = None;
    board.add_args("-S -netdev hubport,id=cable,hubid=0 -device virtio-net-device,netdev=cable,id=socket");
    for (router, network) in [("first", "10.1.0.0/24"), ("second", "10.2.0.0/24")] {
        board.add_args(&format!("-netdev user,id={router},restrict=on,net={network}"));
        board.add_args(&format!("-netdev hubport,id={router}-cable,hubid=0,netdev={router}"));
    }
    let mut monitor = Monitor::power_on_and_connect(&mut board);
    let mut run = |lines: &[&str]| lines.iter().for_each(|line| assert_eq!(monitor.execute_hmp(line), "", "{line}"));
    run(&["set_link first off", "set_link second off", "cont"]);
    board.wait_for_console("eth0: no DHCP lease yet");
    run(&["set_link first on"]);
    board.wait_for_console("eth0: 10.1.0.15/24");
    // The lease is still valid for another day.
    run(&["set_link socket off", "set_link first off", "set_link second on"]);
    until("the link loss is noticed", || {
        board.console().split_once("10.1.0.15")?.1.contains("no DHCP lease").then_some(())
    });
    run(&["set_link socket on"]);
    board.wait_for_console("eth0: 10.2.0.15/24");
}

#[test]
fn recreated_interface_regains_static_address() {
    let workstation = Workstation::with(&[script("shell", "sleep 100000")]);
    let network =
        "network: {address: 10.0.2.15/24, gateway: 10.0.2.77, nameservers: [10.0.2.53], searches: [plant.test]}";
    workstation.write("data/board.yaml", format!("watchdog: {{timeoutSeconds: 45}}\n{network}"));
    let mut board = Board::new(workstation);
    board.power_on();
    // Rebind the driver, which simulates the reset of a USB adapter.
    let reset = "cd /sys/bus/virtio/drivers/virtio_net; it=$(ls | grep virtio); echo $it > unbind; echo $it > bind";
    board.wait_until_ready("shell-husk");
    board.create(&script("reset", &format!("sleep 1; {reset}")));
    until("again", || (board.console().matches("eth0: 10.0.2.15/24 via 10.0.2.77").count() == 2).then_some(()));
    assert_eq!(board.wait_for_exit("reset"), "0 Completed");
    board.create(&script("resolver", "cat /etc/resolv.conf"));
    board.wait_for_log("resolver", "cluster.local plant.test\nnameserver 10.0.2.53\n");
}
