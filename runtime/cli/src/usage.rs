//! Adds remedies to the command-line errors that users of kubectl are likely to cause.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

/// The subcommands of kubectl that `husk` lacks, separated by spaces.
const KUBECTL_SUBCOMMANDS: &str = "\
    annotate api-resources api-versions auth autoscale certificate cluster-info config cordon cp diff drain edit \
    explain expose kustomize label patch port-forward proxy replace rollout scale set taint uncordon";

const CONNECT: &str = "`husk kubeconfig --local` connects kubectl to the agent";

/// Replaces clap's suggestions in an error about this process's arguments, if there is a better one.
pub(crate) fn with_tip(mut error: Error, husk: &Command) -> Error {
    if let Some(ContextValue::Strings(mut names)) = error.get(ContextKind::SuggestedSubcommand).cloned() {
        names.retain(|name| !husk.find_subcommand(name).is_some_and(Command::is_hide_set));
        match names.is_empty() {
            true => error.remove(ContextKind::SuggestedSubcommand),
            false => error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names)),
        };
    }

    let subcommand = std::env::args_os().skip(1).find_map(|arg| husk.find_subcommand(arg));
    let Some(tip) = tip(&error, subcommand.map(Command::get_name)) else { return error };

    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

fn tip(error: &Error, subcommand: Option<&str>) -> Option<String> {
    if error.kind() == ErrorKind::InvalidSubcommand {
        let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
        let is_first = std::env::args_os().nth(1).is_some_and(|first| first == *word);
        if is_first && matches!(&*word, "ps" | "ls" | "list") {
            return Some("use `husk get pods`".into());
        }

        let is_kubectls = is_first && KUBECTL_SUBCOMMANDS.split(' ').any(|known| known == word);
        return is_kubectls.then(|| format!("use `kubectl {word}`; {CONNECT}"));
    }

    let word = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument)?.to_string();
    let is_file = word == "-" || !word.starts_with('-');
    match subcommand? {
        name @ ("run" | "check" | "simulate") if word == "-f" || word == "--filename" => {
            Some(format!("name the manifest without {word}: `husk {name} FILE`"))
        }
        "create" if word.chars().all(char::is_alphabetic) => {
            Some(format!("name a manifest with -f, or use `kubectl create {word}`; {CONNECT}"))
        }
        name @ ("apply" | "create") if is_file => Some(format!("name each manifest with -f: `husk {name} -f {word}`")),
        _ => None,
    }
}
