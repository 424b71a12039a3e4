//! The subcommands `read`, `scan` and `trace`.
//!
//! A bus tolerates only one client, and many TCP devices only one connection. The subcommand therefore passes its
//! arguments to the running poller, which executes it between its polls. Without a poller, it opens the bus itself.

mod arguments;
pub(crate) mod control;
mod session;
mod table;

use std::error::Error;
use std::rc::Rc;
use std::time::Instant;

use guest_support::net::{self, Wakeup};
use husk_guest::signals;

pub(crate) use self::arguments::USAGE;
use self::session::Session;
use crate::buses::Buses;
use crate::host::Node;
use crate::map::MapFile;
use crate::settings::Settings;

pub(crate) fn run(settings: &Settings, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    match control::connect(settings)? {
        Some(connection) => Ok(control::relay(connection, arguments)?),
        None => run_alone(settings, arguments),
    }
}

fn run_alone(settings: &Settings, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let started = Instant::now();
    let map = MapFile::new(&settings.map_file, None).load().unwrap_or_default();
    let mut session = Session::new(0, arguments, &map, started.elapsed())?;
    if session.is_trace() {
        return Err("no poller runs in this container, so there are no frames; run `modbus trace` with exec".into());
    }

    let mut buses = Buses::new(Rc::new(Node { started }));
    while signals::stop_requested().is_none() {
        let mut wakeup = Wakeup::default();
        for (endpoint, event) in buses.advance(&mut wakeup) {
            session.observe(&endpoint, &event, started.elapsed());
        }
        session.advance(&mut buses, started.elapsed(), &mut wakeup);

        print!("{}", std::mem::take(&mut session.output));
        if let Some(result) = session.result {
            return Ok(result?);
        }
        net::wait_or_stop(&wakeup.descriptors, wakeup.timeout)?;
    }
    Ok(())
}
