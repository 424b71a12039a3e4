//! Performs the operation in its arguments through every name of `wasi:config` or `wasi:logging`.

#![forbid(unsafe_code)]

mod bindings;

use self::bindings::wasi::{
    config0_2_0_draft, config0_2_0_draft_2024_09_27, config0_2_0_rc_1, logging, logging0_1_0_draft,
};

/// Prints the result of a function for each name of the configuration interface.
macro_rules! print_each {
    ($function:ident($($argument:expr)?)) => {{
        println!("{:?}", config0_2_0_rc_1::store::$function($($argument)?).expect("no error"));
        println!("{:?}", config0_2_0_draft::store::$function($($argument)?).expect("no error"));
        println!("{:?}", config0_2_0_draft::runtime::$function($($argument)?).expect("no error"));
        println!("{:?}", config0_2_0_draft_2024_09_27::store::$function($($argument)?).expect("no error"));
    }};
}

fn main() {
    use logging0_1_0_draft::logging::{Level, log};

    let args: Vec<String> = std::env::args().skip(1).collect();
    match *args.iter().map(String::as_str).collect::<Vec<_>>() {
        ["get", key] => print_each!(get(key)),
        ["get-all"] => print_each!(get_all()),
        ["levels"] => {
            for level in [Level::Trace, Level::Debug, Level::Info, Level::Warn, Level::Error, Level::Critical] {
                log(level, "pump", "started");
            }
            logging::logging::log(logging::logging::Level::Warn, "", "unversioned");
        }
        ["log", context, message, count] => {
            let count = count.parse().expect("a number");
            log(Level::Info, &context.repeat(count), &message.repeat(count));
        }
        _ => panic!("unknown operation {args:?}"),
    }
}
