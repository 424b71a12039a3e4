//! Opens the database in its first argument, performs the steps in the others, and prints one line for each.
//!
//! | Step | Effect |
//! |---|---|
//! | `select …`, `pragma …` | Prints the first column of the first row. |
//! | `repeat COUNT SQL` | Runs statements repeatedly. |
//! | `sleep` | Waits until the guest is killed. |
//! | `allocate` | Exceeds the memory limit. |
//! | Anything else | Runs statements. |

#![forbid(unsafe_code)]

use std::time::Duration;
use std::{env, hint, thread};

use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension as _, Result};

fn main() -> Result<()> {
    let mut args = env::args().skip(1);
    let database = Connection::open(args.next().expect("the path of a database"))?;
    // rusqlite sets a timeout, but SQLite's own default is none.
    database.busy_timeout(Duration::ZERO)?;

    for step in args {
        println!("{}", perform(&database, &step).unwrap_or_else(|error| error.to_string()));
    }
    Ok(())
}

fn perform(database: &Connection, step: &str) -> Result<String> {
    match step.split_once(' ').unwrap_or((step, "")) {
        ("select" | "pragma", _) => match database.query_row(step, [], |row| row.get(0)).optional()? {
            Some(Value::Integer(number)) => return Ok(number.to_string()),
            Some(Value::Text(text)) => return Ok(text),
            Some(other) => return Ok(format!("{other:?}")),
            None => {}
        },
        ("repeat", rest) => {
            let (count, sql) = rest.split_once(' ').expect("a count and statements");
            (0..count.parse::<u32>().expect("a number")).try_for_each(|_| database.execute_batch(sql))?;
        }
        ("sleep", _) => thread::sleep(Duration::from_secs(3600)),
        ("allocate", _) => drop(hint::black_box(vec![1_u8; 1 << 30])),
        _ => database.execute_batch(step)?,
    }
    Ok("done".into())
}
