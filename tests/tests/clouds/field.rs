//! The first stage of the site's soak, with an agent on the host in place of the board.

use std::fs::{self, File};
use std::net::TcpStream;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::ptr::{null, null_mut};
use std::{io, thread};

use fastrand::Rng;
use husk_control_plane::Link;
use husk_prerequisites::{MOSQUITTO, find_program, pymodbus};
use husk_site::field::{Field, LossyBus, start_cloud};
use husk_site::ledger::Ledger;
use husk_site::{Broker, start_meter};
use husk_test_support::husk::{root, share_code_cache};
use husk_test_support::mqtt::Witness;
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::World;

/// Returns a pseudo-terminal whose other end is connected to a port on loopback.
fn serial_adapter(port: u16) -> File {
    let mut master = 0;
    let mut slave = 0;
    // SAFETY: The call writes two new descriptors, which nothing else owns. Its other arguments are optional.
    let [master, slave] = unsafe {
        assert_eq!(libc::openpty(&raw mut master, &raw mut slave, null_mut(), null(), null()), 0);
        [master, slave].map(|descriptor| File::from_raw_fd(descriptor))
    };

    let line = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    thread::spawn(move || {
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &master, &mut &line));
            let _ = io::copy(&mut &line, &mut &master);
        });
    });
    slave
}

fn apply(world: &World, manifest: &str) {
    let file = world.path("applied.yaml");
    fs::write(&file, manifest).expect("written");
    world.husk_stdout(&["apply", "-f", &file.to_string_lossy()]);
}

/// Waits for new, complete readings.
fn collect(world: &mut World, witness: &Witness) {
    let before = witness.acknowledged().len();
    let is_complete = |message: &&String| message.starts_with("modbus/gateway/meter ") && !message.contains("errors");
    world.until("readings", |_| witness.acknowledged()[before..].iter().filter(is_complete).nth(10).map(|_| ()));
}

#[test]
fn acknowledged_messages_arrive_over_a_dropping_link() {
    if !is_isolated() || !MOSQUITTO.check(find_program("mosquitto").is_some()) || pymodbus::interpreter().is_none() {
        return;
    }

    let mut world = World::without_agent(&[]);
    let (_meter, meter_port) = start_meter(&world.path("")).expect("a meter");
    let bus = LossyBus::start(meter_port);
    let adapter = serial_adapter(bus.port);
    let path = fs::read_link(format!("/proc/self/fd/{}", adapter.as_raw_fd())).expect("a terminal");
    world.configure(&format!("husk: {{devices: {{serial.husk.dev/rs485: {{path: {}}}}}}}", path.display()));
    share_code_cache(&world.data);
    world.start();

    let broker = Broker::start(&world.path("")).expect("a broker");
    let cloud = start_cloud(&world.path(""));
    let link = Link::to(cloud.port());
    let witness = Witness::start(1883);

    apply(&world, &broker.secret());
    for name in ["bridge.yaml", "meter.yaml"] {
        let manifest = fs::read_to_string(root().join("examples/site").join(name)).expect("readable");
        let manifest = (manifest.replace("10.0.2.100", "127.0.0.1").replace("8883", &link.port().to_string()))
            .replace("mqtt-bridge:1883", &format!("127.0.0.1:{}", witness.port))
            .replace("valueFrom: {fieldRef: {fieldPath: spec.nodeName}}", "value: gateway")
            .replace("      containers:", "      hostNetwork: true\n      containers:")
            .replace("interval: 1s", "interval: 200ms");
        apply(&world, &Ledger::extend_map(&manifest));
    }

    let field = Field { witness: &witness, link: &link, cloud: &cloud };
    let mut rng = Rng::with_seed(0);
    collect(&mut world, &witness);
    field.congest(&mut rng);

    witness.wait_for_acknowledgement();
    world.kill();
    world.start();

    collect(&mut world, &witness);
    let acknowledged = witness.acknowledged();
    field.drain(&mut rng);
    assert!(bus.lost() > 0);

    let delivered = cloud.record().messages;
    println!("{:?}", bus.ledger.audit(&acknowledged, &delivered).expect("each value is right or reported"));
    assert_audit_finds_faults(&bus.ledger, &acknowledged, &delivered);
}

/// Falsifies the third readings in several ways.
fn assert_audit_finds_faults(ledger: &Ledger, acknowledged: &[String], delivered: &[String]) {
    for (from, to, finding) in [
        ("modbus/", "lost/", "is missing"),
        (r#""b":"#, r#""a":"#, "wrong value"),
        (r#""time":"2"#, r#""time":"3"#, "wrong time"),
        (r#""values""#, r#""omitted""#, "polled"),
    ] {
        let falsify = |text: &String| if text.contains(r#""seq":3,"#) { text.replace(from, to) } else { text.clone() };
        let falsified: Vec<_> = delivered.iter().map(falsify).collect();
        let error = ledger.audit(acknowledged, &falsified).expect_err(finding);
        assert!(format!("{error:#}").contains(finding), "{error:#}");
    }
}
