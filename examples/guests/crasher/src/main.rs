//! A guest that terminates in each of the ways a container can.
//!
//! It does not import the signal functions, so a stop signal terminates it through the default disposition.

mod faults;

use std::path::Path;
use std::thread;

use guest_support::duration;

const USAGE: &str = "\
usage: crasher [--after TIME] [--once FILE] MODE     (or CRASHER='--after 5s exit 3' in the environment)
  --after TIME    sleep for TIME first: 500ms, 30s, 1m30s
  --once FILE     exit with 0 if FILE exists, else create it and continue (fails once, then succeeds)
modes:
  exit CODE       exit with CODE, 0 to 255
  panic           abort, as a Rust panic does
  unreachable     execute the unreachable instruction
  div-by-zero     divide an integer by zero
  out-of-bounds   load from beyond the end of memory
  stack-overflow  recurse until the stack overflows
  out-of-memory   allocate until memory runs out
  loop            spin forever
  sleep           sleep forever
  idle            write a line, then sleep forever
  log COUNT       write COUNT lines, then exit with 0";

fn main() {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    if args.is_empty() {
        args = std::env::var("CRASHER").unwrap_or_default().split_whitespace().map(str::to_owned).collect();
    }
    let code = crash(&args).unwrap_or_else(|message| {
        eprintln!("crasher: {message}\n{USAGE}");
        2
    });
    husk_guest::exit(code)
}

fn crash(args: &[String]) -> Result<u8, String> {
    let mut args = args.iter().map(String::as_str);
    loop {
        let mode = args.next().ok_or("no mode given")?;
        let mut value = |what: &str| args.next().ok_or(format!("{mode} needs {what}"));
        match mode {
            "--after" => thread::sleep(duration::parse(value("a time")?)?),
            "--once" => {
                let file = Path::new(value("a file")?);
                if file.exists() {
                    println!("{} exists: all is well", file.display());
                    return Ok(0);
                }
                std::fs::write(file, "").map_err(|error| format!("{}: {error}", file.display()))?;
            }
            "exit" => {
                let code = value("a code")?;
                let number: u8 =
                    code.parse().map_err(|_| format!("'{code}' is not a valid exit code: use 0 to 255"))?;
                println!("exit {number}");
                return Ok(number);
            }
            "log" => {
                let count = value("a count")?;
                let count: u64 = count.parse().map_err(|_| format!("'{count}' is not a valid count"))?;
                (1..=count).for_each(|line| println!("line {line}"));
                return Ok(0);
            }
            "panic" => std::process::abort(),
            "unreachable" => faults::unreachable(),
            "div-by-zero" => faults::div_by_zero(),
            "out-of-bounds" => faults::out_of_bounds(),
            "stack-overflow" => return Ok((faults::stack_overflow(1) & 1) as u8),
            "out-of-memory" => faults::out_of_memory(),
            "loop" => faults::endless_loop(),
            "idle" => {
                println!("idle");
                thread::sleep(std::time::Duration::MAX);
            }
            "sleep" => thread::sleep(std::time::Duration::MAX),
            other => return Err(format!("{other}: unknown mode")),
        }
    }
}
