//! Runs pods inside this program, and gives them a pin with its own driver.
//!
//! Run `cargo run -p husk-agent --example embed -- runtime/agent/examples/embed/pods DATA_DIR`, and stop it with Ctrl-C.

use std::convert::Infallible;
use std::path::PathBuf;

use embedded_hal::digital::{ErrorType, OutputPin};
use husk_agent::Agent;
use husk_engine::{Hardware, OutputWiring, Peripheral, PeripheralKind};
use tokio::signal::unix::{SignalKind, signal};

struct Lamp;

impl ErrorType for Lamp {
    type Error = Infallible;
}

impl OutputPin for Lamp {
    fn set_high(&mut self) -> Result<(), Infallible> {
        println!("lamp on");
        Ok(())
    }

    fn set_low(&mut self) -> Result<(), Infallible> {
        println!("lamp off");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [pods, data] = <[PathBuf; 2]>::try_from(args).map_err(|_| "usage: embed PODS_DIR DATA_DIR")?;

    let lamp = Peripheral::new(PeripheralKind::Gpio, "lamp", || Ok(Hardware::output(Lamp, OutputWiring::default())));
    let builder = Agent::builder().peripheral(lamp).configure(move |config| {
        config.static_pod_path = Some(pods.clone());
        config.husk.data_dir = Some(data.clone());
        config.husk.socket = Some(data.join("husk.sock"));
    });

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut agent = builder.start().await?;
    tokio::select! {
        _ = interrupt.recv() => {}
        () = agent.exit_requested() => {}
    }
    Ok(agent.shut_down().await?)
}
