//! Performs the file operations in its arguments, such as `write:out.txt`, and prints one line for each.

use std::io::{self, Read, Write};
use std::{env, fs};

const ENOTEMPTY: i32 = 55;

fn main() {
    for argument in env::args().skip(1) {
        let words: Vec<&str> = argument.split(':').collect();
        match run(&words) {
            Ok(output) => println!("{output}"),
            // The standard library has no kind for this error on WASI.
            Err(error) if error.raw_os_error() == Some(ENOTEMPTY) => println!("DirectoryNotEmpty"),
            Err(error) => println!("{:?}", error.kind()),
        }
    }
}

fn run(words: &[&str]) -> io::Result<String> {
    match *words {
        ["pwd"] => return Ok(env::current_dir()?.display().to_string()),
        ["read", path] => return fs::read_to_string(path),
        ["sample", path] => {
            let mut bytes = Vec::new();
            fs::File::open(path)?.take(64).read_to_end(&mut bytes)?;
            return Ok(format!("{} bytes, all zero: {}", bytes.len(), bytes.iter().all(|byte| *byte == 0)));
        }
        ["follow", path] => {
            let mut file = fs::File::open(path)?;
            let before = io::read_to_string(&mut file)?;
            run(&["append", path])?;
            return Ok(format!("{before} then {}", io::read_to_string(&mut file)?));
        }
        ["size", path] => return Ok(fs::metadata(path)?.len().to_string()),
        ["list", path] => {
            let mut names = Vec::new();
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                let suffix = if entry.metadata()?.is_dir() { "/" } else { "" };
                names.push(format!("{}{suffix}", entry.file_name().to_string_lossy()));
            }
            names.sort();
            return Ok(names.join(" "));
        }
        ["drain", path] => {
            for entry in fs::read_dir(path)? {
                fs::remove_file(entry?.path())?;
            }
        }
        ["hold", path, flags] => hold(path, flags.parse().expect("a number"))?,
        ["sleep"] => std::thread::sleep(std::time::Duration::from_secs(3600)),
        ["cd", path] => env::set_current_dir(path)?,
        ["write", path] => fs::write(path, "new")?,
        ["append", path] => fs::OpenOptions::new().append(true).open(path)?.write_all(b"+")?,
        ["create", path] => drop(fs::File::create_new(path)?),
        ["mkdir", path] => fs::create_dir(path)?,
        ["remove", path] => fs::remove_file(path)?,
        ["rmdir", path] => fs::remove_dir(path)?,
        ["remove-all", path] => fs::remove_dir_all(path)?,
        ["rename", from, to] => fs::rename(from, to)?,
        ["link", from, to] => fs::hard_link(from, to)?,
        _ => panic!("unknown operation {words:?}"),
    }
    Ok("ok".into())
}

/// Writes to a file with further flags of `open`, which the standard library lacks on WASI, and leaves it open.
fn hold(path: &str, flags: i32) -> io::Result<()> {
    const O_WRONLY_CREAT: i32 = 0x1000_1000;
    unsafe extern "C" {
        fn open(path: *const std::ffi::c_char, flags: i32, ...) -> i32;
        fn write(fd: i32, bytes: *const std::ffi::c_void, length: usize) -> isize;
    }

    let path = std::ffi::CString::new(path)?;
    // SAFETY: the path is terminated, and the buffer has three bytes.
    let is_written = unsafe {
        let fd = open(path.as_ptr(), O_WRONLY_CREAT | flags, 0o644);
        fd >= 0 && write(fd, b"new".as_ptr().cast(), 3) == 3
    };
    if is_written { Ok(()) } else { Err(io::Error::last_os_error()) }
}
