//! Publishes a message to `husk/POD/readings` every second, and logs the messages on `husk/POD/commands`.

mod broker;

use std::convert::Infallible;
use std::env;
use std::error::Error;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use rumqttc::{AsyncClient, Event, EventLoop, MqttOptions, Packet, QoS};
use tokio::time::{self, MissedTickBehavior};

use crate::broker::Broker;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Maximum number of messages that wait in memory for a connection.
const QUEUE_LENGTH: usize = 100;

// A guest has one thread.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let broker = match Broker::from_env() {
        Ok(broker) => broker,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };

    // Husk sets HOSTNAME to the name of the pod. `connect` fills in the broker's address.
    let pod = env::var("HOSTNAME").unwrap_or_else(|_| "guest".into());
    let (client, mut events) = AsyncClient::new(options(&pod, ([0, 0, 0, 0], 0).into()), QUEUE_LENGTH);
    tokio::spawn(publish(client.clone(), format!("husk/{pod}/readings")));

    let mut attempt = 0;
    loop {
        let Err(error) = connect(&broker, attempt, &client, &mut events).await;
        eprintln!("{broker}: {error}; retrying in {RETRY_DELAY:?}");

        attempt = attempt.wrapping_add(1);
        time::sleep(RETRY_DELAY).await;
    }
}

/// Publishes the readings. Replace the payload with your own.
async fn publish(client: AsyncClient, topic: String) {
    let mut ticks = time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    for seq in 0..=u64::MAX {
        ticks.tick().await;
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let payload = format!(r#"{{"seq":{seq},"time":{time}}}"#);
        if client.try_publish(&topic, QoS::AtLeastOnce, false, payload).is_err() {
            eprintln!("the queue is full; dropped reading {seq}");
        }
    }
}

/// Connects to the broker, and handles its messages until the connection fails.
async fn connect(
    broker: &Broker,
    attempt: usize,
    client: &AsyncClient,
    events: &mut EventLoop,
) -> Result<Infallible, Box<dyn Error>> {
    let pod = events.mqtt_options.client_id();
    events.mqtt_options = options(&pod, broker.resolve(attempt)?);

    loop {
        match events.poll().await? {
            Event::Incoming(Packet::ConnAck(_)) => {
                println!("connected to {broker}");

                // The queue may be full, and it drains only while this loop runs.
                let client = client.clone();
                let topic = format!("husk/{pod}/commands");
                tokio::spawn(async move { client.subscribe(topic, QoS::AtLeastOnce).await });
            }
            Event::Incoming(Packet::Publish(message)) => {
                println!("command: {}", String::from_utf8_lossy(&message.payload));
            }
            _ => {}
        }
    }
}

fn options(client_id: &str, address: SocketAddr) -> MqttOptions {
    let host = match address {
        SocketAddr::V4(address) => address.ip().to_string(),
        SocketAddr::V6(address) => format!("[{}]", address.ip()),
    };

    // rumqttc sends unacknowledged messages again only if the broker has kept the session.
    let mut options = MqttOptions::new(client_id, host, address.port());
    options.set_keep_alive(KEEP_ALIVE).set_clean_session(false);
    options
}
