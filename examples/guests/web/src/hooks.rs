//! The commands that `preStop` hooks commonly run in a web server's image: `sleep 5` and `nginx -s quit`. A hook is
//! another instance of this module, started with the hook's command.

use guest_support::duration;
use husk_guest::{error, info};

/// Runs a hook command and returns its exit code, or `None` if the command is not a hook command.
pub(crate) fn run(called_as: &str, args: &[String]) -> Option<u8> {
    match (called_as.rsplit('/').next().unwrap_or_default(), args) {
        // Gives the node's Services time to remove this pod before it drains.
        ("sleep", [time]) => match duration::parse(time) {
            Ok(time) => {
                std::thread::sleep(time);
                Some(0)
            }
            Err(message) => {
                error!("sleep: {message}");
                Some(1)
            }
        },
        (_, [flag, action]) if flag == "-s" => {
            // One instance cannot signal another. The stop signal follows the hook anyway and drains the server.
            info!("-s {action}: left to the stop signal that follows");
            Some(0)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hook_commands_are_distinguished_from_server_arguments() {
        let run = |name: &str, args: &[&str]| run(name, &args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>());
        assert_eq!(run("/bin/sleep", &["0"]), Some(0));
        assert_eq!(run("sleep", &["soon"]), Some(1));
        assert_eq!(run("nginx", &["-s", "quit"]), Some(0));
        assert_eq!(run("nginx", &["-g", "daemon off;"]), None);
        assert_eq!(run("web", &[]), None);
    }
}
