//! The program behind `cargo xtask site`: starts the demo site, and reads commands that break and repair it.

#![forbid(unsafe_code)]

use std::fs::{self, DirBuilder, File};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, io, thread};

use anyhow::{Context, Result, bail, ensure};
use husk_site::{Options, Site, wait_until};

const COMMANDS: &str = "\
Commands:
  cut      drop all traffic to the broker
  restore  bring the uplink back
  unplug   unplug the meter's USB adapter
  plug     plug it into another port
  off      cut the gateway's power
  on       power it on
  status   count the messages that the broker has received
  quit     stop everything (or press Ctrl-C)";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.as_slice() {
        [subcommand, port] if subcommand == "relay" => relay(port),
        [dir, machine, husk, guests] => run(dir.into(), machine.into(), husk.into(), guests.into()),
        _ => Err(anyhow::anyhow!("usage: demo-site DIR MACHINE HUSK GUESTS; `cargo xtask site` supplies them")),
    };

    result.map_or_else(
        |error| {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn run(dir: PathBuf, machine: PathBuf, husk: PathBuf, guests: PathBuf) -> Result<()> {
    let lock = File::create(dir.with_extension("lock"))?;
    ensure!(lock.try_lock().is_ok(), "a site is already running in {}; stop it first", dir.display());
    let _ = fs::remove_dir_all(&dir);
    DirBuilder::new().mode(0o700).create(&dir).with_context(|| format!("could not create {}", dir.display()))?;

    eprintln!("site: compiling the images for the board");
    let mut site = Site::new(Options { dir: dir.clone(), machine, husk, relay: env::current_exe()?, guests })?;
    write_environment(&site, &dir.join("env"))?;

    eprintln!("site: booting the board; its console is in {}", site.board.console().display());
    site.board.power_on()?;
    site.wait_for_api()?;
    site.deploy(|manifest| manifest)?;
    wait_until("the first readings", || Ok(count(&site, "modbus/") > 0 && count(&site, "can/") > 0))?;

    println!(
        "\nThe site is running. In another terminal:\n\n  . {}\n  kubectl get pods\n  subscribe -v -t '#'\n\n{COMMANDS}",
        quote(&dir.join("env").display().to_string())
    );
    for line in io::stdin().lines().map_while(Result::ok) {
        match line.trim() {
            "" => {}
            "quit" => return Ok(()),
            command => match execute(&mut site, command) {
                Ok(outcome) => println!("{command}: {outcome}"),
                Err(error) => println!("{error:#}"),
            },
        }
    }

    // Without a terminal, the site runs until a signal ends this process.
    loop {
        thread::park();
    }
}

/// Performs a command, and describes its effect.
fn execute(site: &mut Site, command: &str) -> Result<String> {
    let outcome = match command {
        "cut" => {
            site.uplink.silence();
            "the uplink drops all traffic"
        }
        "restore" => {
            site.uplink.restore();
            "the uplink works; the bridge reconnects within about a minute"
        }
        "unplug" => {
            site.board.unplug()?;
            "the adapter is unplugged"
        }
        "plug" => {
            site.board.plug()?;
            "the adapter is plugged in"
        }
        "off" => {
            site.board.power_off();
            "the gateway has no power"
        }
        "on" => {
            site.board.power_on()?;
            site.wait_for_api()?;
            "the gateway has booted"
        }
        "status" => {
            let meter = count(site, "modbus/");
            return Ok(format!("the broker has {meter} readings of the meter and {} CAN frames", count(site, "can/")));
        }
        _ => bail!("unknown command {command:?}\n{COMMANDS}"),
    };
    Ok(outcome.into())
}

/// Returns the number of messages that the broker has received below a topic.
fn count(site: &Site, prefix: &str) -> usize {
    site.broker.messages().iter().filter(|message| message.starts_with(prefix)).count()
}

/// Writes a shell script that sets up `kubectl` and defines the function `subscribe`.
fn write_environment(site: &Site, file: &Path) -> Result<()> {
    let kubectl = husk_prerequisites::kubectl::newest().context("kubectl is not installed; run `cargo xtask setup`")?;
    let programs = kubectl.parent().context("kubectl has no directory")?;
    let client: Vec<String> = site.broker.client_args().iter().map(|arg| quote(arg)).collect();

    let script = format!(
        "export KUBECONFIG={}\nexport PATH={}:\"$PATH\"\nsubscribe() {{ mosquitto_sub {} \"$@\"; }}\n",
        quote(&site.kubeconfig().display().to_string()),
        quote(&programs.display().to_string()),
        client.join(" "),
    );
    Ok(fs::write(file, script)?)
}

/// Returns the text as one word for a POSIX shell.
fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Connects the standard streams, which QEMU has attached to a connection of the board, to a port on loopback.
fn relay(port: &str) -> Result<()> {
    let server = TcpStream::connect(("127.0.0.1", port.parse()?));
    // Standard error leads to the board too, so a failure only closes the connection.
    let Ok(mut server) = server else { return Ok(()) };
    server.set_nodelay(true)?;

    let mut to_server = server.try_clone()?;
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut to_server);
        let _ = to_server.shutdown(Shutdown::Both);
    });

    // `Stdout` would hold back data until the next line break.
    let mut to_board = File::from(std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?);
    let _ = io::copy(&mut server, &mut to_board);
    Ok(())
}
