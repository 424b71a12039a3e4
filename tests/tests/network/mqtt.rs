//! The example `edge-gateway` against mosquitto.

use std::fs;
use std::net::TcpStream;
use std::ops::Range;

use husk_prerequisites::MOSQUITTO;
use husk_test_support::peers::{Certificates, Process, program};
use husk_test_support::site::{Site, pod, service};

/// Starts a broker that keeps its sessions in the site's directory.
fn start_broker(site: &mut Site) -> Option<Process> {
    let directory = site.path("").display().to_string();
    let config = format!(
        "user root\nallow_anonymous true\nlog_dest none\nlistener 1883 192.0.2.7\nlistener 8883 192.0.2.7\n\
             certfile {directory}/server.pem\nkeyfile {directory}/key.pem\n\
             persistence true\npersistence_location {directory}/\nautosave_interval 1\nautosave_on_changes true\n"
    );
    fs::write(site.path("mosquitto.conf"), config).expect("written");
    let process =
        Process(program(MOSQUITTO, "mosquitto")?.arg("-c").arg(site.path("mosquitto.conf")).spawn().expect("starts"));
    site.until("the broker listens", |_| TcpStream::connect("192.0.2.7:8883").ok());
    Some(process)
}

/// Starts a subscriber that reconnects and writes the messages to the file `received`.
fn subscribe(site: &Site) -> Option<Process> {
    let subscriber = || {
        let mut command = program(MOSQUITTO, "mosquitto_sub")?;
        command.args(["-h", "192.0.2.7", "-t", "husk/+/readings", "-q", "1", "-c", "-i", "test"]);
        Some(command)
    };
    // From here on, the broker queues messages for the session.
    assert!(subscriber()?.arg("-E").status().is_ok_and(|status| status.success()));
    Some(Process(
        subscriber()?.stdout(fs::File::create(site.path("received")).expect("a file")).spawn().expect("starts"),
    ))
}

fn until_received(site: &mut Site, number: u32) -> String {
    let text = format!("\"n\":{number}}}");
    site.until(&text, |world| fs::read_to_string(world.path("received")).ok().filter(|all| all.contains(&text)))
}

fn write_readings(site: &Site, numbers: Range<u32>) {
    for number in numbers {
        fs::write(site.path("reading"), format!("{{\"n\":{number}}}\n")).expect("written");
        fs::rename(site.path("reading"), site.path(&format!("spool/{number:06}.reading"))).expect("moved");
    }
}

fn publishes_in_order_across_an_outage(image: &str, url: &str) -> Option<()> {
    let mut site = Site::start("")?;
    Certificates::new("broker").write(&site.path(""));
    let mut broker = start_broker(&mut site)?;
    let _subscriber = subscribe(&site)?;
    site.apply(&service("broker", "type: ExternalName, externalName: 192.0.2.7"));
    fs::create_dir(site.path("spool")).expect("a directory");
    let volumes = format!(
        "volumes: [{{name: data, emptyDir: {{}}}}, {{name: spool, hostPath: {{path: {}}}}}, {{name: ca, hostPath: {{path: {}}}}}]",
        site.path("spool").display(),
        site.path("ca.pem").display()
    );
    let ca = if url.starts_with("mqtts") { ", {name: MQTT_CA_FILE, value: /ca.pem}" } else { "" };
    let container = format!(
        "image: {image}, args: [ship], env: [{{name: MQTT_URL, value: '{url}'}}, {{name: MQTT_MAX_BACKOFF, value: 1s}}{ca}], \
         volumeMounts: [{{name: data, mountPath: /data}}, {{name: spool, mountPath: /spool}}, {{name: ca, mountPath: /ca.pem}}]"
    );
    site.run("gateway", &pod("gateway", "gateway", &volumes, &container));
    write_readings(&site, 0..10);
    until_received(&mut site, 9);

    // A clean shutdown saves the subscriber's session.
    assert!(
        std::process::Command::new("kill").arg(broker.0.id().to_string()).status().is_ok_and(|status| status.success())
    );
    broker.0.wait().expect("the broker ends");
    site.until_logged("gateway", "keeping readings in the outbox");
    write_readings(&site, 10..30);
    site.until("the spool is empty", |world| fs::read_dir(world.path("spool")).ok()?.next().is_none().then_some(()));
    site.kill();
    site.start();
    let _broker = start_broker(&mut site)?;
    let received = until_received(&mut site, 29);
    // QoS 1 may repeat messages.
    let mut numbers = Vec::new();
    for line in received.lines() {
        let number = serde_json::from_str::<serde_json::Value>(line).expect("JSON")["n"].as_u64();
        numbers.extend(number.filter(|number| !numbers.contains(number)));
    }
    assert_eq!(numbers, Vec::from_iter(0..30), "{received}");
    Some(())
}

#[test]
fn readings_survive_an_outage() {
    publishes_in_order_across_an_outage("edge-gateway", "mqtt://broker:1883");
}

#[test]
fn readings_survive_an_outage_over_tls() {
    if !husk_prerequisites::built::has_c_guests() {
        return;
    }

    publishes_in_order_across_an_outage("edge-gateway-tls", "mqtts://broker:8883");
}
