//! The `ship` subcommand: appends readings to a file and rotates it at the size limit.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use husk_guest::{error, info, run_until_stopped};

use crate::settings::Settings;
use crate::spool;

/// Name of the current log file.
const LOG: &str = "readings.log";

pub(crate) fn run(settings: &Settings) -> Result<(), String> {
    fs::create_dir_all(&settings.data).map_err(|error| format!("{}: {error}", settings.data.display()))?;
    let mut failed = false;
    let signal = run_until_stopped(settings.period, || {
        let shipped = ship(settings);
        // Log only the first failure. Shipping is retried until there is space.
        if let Err(error) = &shipped
            && !failed
        {
            error!("cannot ship readings, leaving them in the spool: {error}");
        }
        failed = shipped.is_err();
    });
    // Ship the readings that arrived since the last period.
    let shipped = ship(settings);
    info!("{signal}: {}", shipped.map_or_else(|error| error.to_string(), |_| "all readings are written".into()));
    Ok(())
}

/// Runs the `tail` subcommand, which prints the current log file.
pub(crate) fn tail(settings: &Settings) -> Result<(), String> {
    let log = settings.data.join(LOG);
    let text = fs::read(&log).map_err(|error| format!("{}: {error}", log.display()))?;
    io::stdout().write_all(&text).map_err(|error| error.to_string())
}

/// Moves all spooled readings to the log and returns their number.
pub(crate) fn ship(settings: &Settings) -> io::Result<usize> {
    let waiting = spool::pending_files(&settings.spool)?;
    let log = settings.data.join(LOG);
    for file in &waiting {
        let line = fs::read(file)?;
        if fs::metadata(&log).is_ok_and(|log| log.len() + line.len() as u64 > settings.file_bytes) {
            rotate(&log, settings.files)?;
        }
        let mut log = fs::File::options().create(true).append(true).open(&log)?;
        log.write_all(&line)?;
        // If the process exits here, the reading is written twice but never lost.
        fs::remove_file(file)?;
    }
    Ok(waiting.len())
}

/// Renames `readings.log` to `readings.log.1` and so on, and deletes the oldest file.
fn rotate(log: &Path, files: u32) -> io::Result<()> {
    let name = |n: u32| match n {
        0 => log.to_owned(),
        n => PathBuf::from(format!("{}.{n}", log.display())),
    };
    match fs::remove_file(name(files - 1)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    for n in (0..files - 1).rev() {
        match fs::rename(name(n), name(n + 1)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_limits_file_size_and_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let place = |name: &str| {
            let place = dir.path().join(name);
            fs::create_dir(&place).expect("a directory");
            place
        };
        let defaults = Settings::read(|_| None).expect("usual");
        let settings = Settings { spool: place("spool"), data: place("data"), file_bytes: 4, files: 3, ..defaults };
        let mut filler = spool::SpoolWriter::new(&settings.spool).expect("a directory");
        for line in ["1\n", "2\n", "3\n", "4\n", "5\n", "6\n", "7\n"] {
            filler.put(line).expect("room");
        }
        assert_eq!(ship(&settings).expect("room"), 7);
        let read = |name: &str| fs::read_to_string(settings.data.join(name)).unwrap_or_default();
        assert_eq!(read("readings.log"), "7\n");
        assert_eq!(read("readings.log.1"), "5\n6\n");
        assert_eq!(read("readings.log.2"), "3\n4\n");
        assert_eq!(fs::read_dir(&settings.data).expect("a directory").count(), 3);
        assert!(spool::pending_files(&settings.spool).expect("a directory").is_empty());
        // With a limit of one file, rotation starts that file again.
        let settings = Settings { data: place("single"), files: 1, ..settings };
        for line in ["a\n", "b\n", "c\n"] {
            filler.put(line).expect("room");
        }
        ship(&settings).expect("room");
        assert_eq!(fs::read_to_string(settings.data.join("readings.log")).expect("a file"), "c\n");
    }
}
