//! Finds the join command in text that was copied from a terminal, a document or an email.

use super::{NEW_COMMAND, is_ca_hash};
use crate::supervisor::{Token, is_bootstrap_token};
use crate::{Error, JoinCommand};

/// The quotation marks of shells, Markdown and word processors.
const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];
/// The characters that continue a command on the next line, in POSIX shells, PowerShell and `cmd`.
const CONTINUATIONS: [char; 3] = ['\\', '`', '^'];
/// The characters that word processors put in place of one or two hyphens.
const DASHES: [char; 5] = ['‐', '‑', '–', '—', '−'];
/// The words that end a command in a shell.
const OPERATORS: [&str; 6] = ["&&", "||", "|", ";", ">", "2>&1"];
/// Maximum number of line breaks inside one word.
const MAX_WRAPS: usize = 3;

const TOKEN: &str = "--token";
const HASH: &str = "--discovery-token-ca-cert-hash";
const SKIP_VERIFICATION: &str = "--discovery-token-unsafe-skip-ca-verification";
const NODE_NAME: &str = "--node-name";
const CONTROL_PLANE: &str = "--control-plane";
/// The flags that have a value and affect only kubeadm or a container runtime.
const IGNORED: [&str; 4] = ["--cri-socket", "--ignore-preflight-errors", "--v", "-v"];

struct Word {
    text: String,
    starts_line: bool,
}

/// Returns the join command in `text`, or `None` if there is none.
///
/// The words `kubeadm join` may be missing, and other text may surround the command. Of several commands for one
/// cluster, the last is used, because it has the newest token.
pub(crate) fn find_command(text: &str) -> Option<Result<JoinCommand, Error>> {
    // A kubeconfig may have a command in a comment, and its credential plugin may have the same flags.
    if text.contains("clusters:") || text.contains("\"clusters\"") {
        return None;
    }

    // `#` starts a comment, but is also the prompt of root.
    let uncommented = words(text.lines());
    let unprompted = words(text.lines().map(|line| line.trim_start_matches([' ', '#'])));
    let mut commands = split_commands(&uncommented);
    if commands.is_empty() {
        commands = split_commands(&unprompted);
        if !commands.is_empty() && !is_transcript(text) {
            return Some(Err(Error::Invalid("the join command is commented out; remove the `#` to use it".into())));
        }
    }

    // The output of `kubeadm init` has a command for control plane nodes, and prose may mention `kubeadm join`.
    let has = |words: &[Word], flag| words.iter().any(|word| word.text == flag);
    let is_for_worker = |words: &&[Word]| has(words, TOKEN) && !has(words, CONTROL_PLANE);
    if commands.iter().any(is_for_worker) {
        commands.retain(is_for_worker);
    }

    commands.into_iter().map(parse).reduce(|earlier, later| match (earlier?, later?) {
        (earlier, later) if earlier.is_for_same_cluster(&later) => Ok(later),
        _ => Err(Error::Invalid("there are join commands for different clusters; keep only one".into())),
    })
}

/// Returns whether `#` is a prompt: a prompt such as `admin@host:~$` precedes it, or the text ends at an empty one.
fn is_transcript(text: &str) -> bool {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let has_host_prompt = lines.iter().take_while(|line| !line.starts_with('#')).any(|line| {
        let word = line.split(' ').next().unwrap_or_default();
        word.contains('@') && word.ends_with(['$', '#'])
    });

    // A block of comments may have several empty lines.
    let first_empty = lines.iter().position(|line| *line == "#");
    has_host_prompt || first_empty.is_some_and(|index| index + 1 == lines.len())
}

/// Splits lines into words, without comments, quotation marks and line continuations.
fn words<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Word> {
    let mut words = Vec::new();
    for line in lines {
        // An email quotes a line with `>`.
        let parts = line.trim_start_matches([' ', '>']).split(' ').take_while(|part| !part.starts_with('#'));
        // The password in a token of k3s may contain `=`.
        let parts = parts
            .flat_map(|part| part.splitn(if part.trim_start_matches(QUOTES).starts_with("K10") { 1 } else { 2 }, '='));
        let parts = parts.map(|part| part.trim_end_matches(CONTINUATIONS).trim_matches(QUOTES));

        for (index, part) in parts.filter(|part| !part.is_empty()).enumerate() {
            let text = match part.strip_prefix(DASHES) {
                Some(name) => format!("--{}", name.replace(DASHES, "-").trim_start_matches('-')),
                None => part.replace(DASHES, "-"),
            };
            words.push(Word { text, starts_line: index == 0 });
        }
    }
    words
}

/// Returns the words that follow each `kubeadm join`.
fn split_commands(words: &[Word]) -> Vec<&[Word]> {
    let is_program = |word: &Word| word.text.ends_with("kubeadm") || word.text.ends_with("husk");
    let is_start = |at: &usize| words[*at].text == "join" && (*at == 0 || is_program(&words[at - 1]));
    let starts: Vec<usize> = (0..words.len()).filter(is_start).collect();

    if starts.is_empty() && words.iter().any(|word| word.text == TOKEN || word.text.starts_with("--discovery-token")) {
        return vec![words];
    }
    let ends = starts.iter().skip(1).map(|next| next - 1).chain([words.len()]);
    starts.iter().zip(ends).map(|(start, end)| &words[start + 1..end]).collect()
}

fn parse(mut words: &[Word]) -> Result<JoinCommand, Error> {
    let mut server = String::new();
    let mut token = String::new();
    let mut hashes = Vec::new();
    let mut skips_verification = false;

    while let Some(first) = words.first() {
        let word = take(&mut words, is_known_flag);
        match word.as_str() {
            TOKEN if words.first().is_some_and(|word| word.text.starts_with("K10")) => {
                token = take(&mut words, |text| Token::parse(text).is_some_and(|token| !token.may_be_cut()));
            }
            TOKEN => token = take(&mut words, is_bootstrap_token),
            HASH => hashes.push(take(&mut words, |list| list.split(',').all(is_ca_hash))),
            SKIP_VERIFICATION => {
                let has_value = words.first().is_some_and(|value| ["true", "false"].contains(&&*value.text));
                skips_verification = !has_value || take(&mut words, |_| true) == "true";
            }
            NODE_NAME => return Err(Error::Invalid(format!("{NODE_NAME}: pass it to `husk agent` instead"))),
            flag if IGNORED.contains(&flag) => words = words.get(1..).unwrap_or_default(),
            flag if is_flag(flag) => return Err(Error::Invalid(format!("{flag} is not supported; remove it"))),
            _ if server.is_empty() => server = word,
            // A line break has split the address.
            _ if first.starts_line && token.is_empty() && hashes.is_empty() && is_end_of_address(&word) => {
                server += &word;
            }
            // The command has ended, and a prompt or other output follows.
            _ if first.starts_line || OPERATORS.contains(&word.as_str()) => break,
            // The word is not repeated, because it may be a token.
            _ => return Err(Error::Invalid(format!("the command has too many arguments; {NEW_COMMAND}"))),
        }
    }
    JoinCommand::new(&server, &token, &hashes, skips_verification)
}

/// Removes and returns the first word, joined with the starts of the next lines if only that makes it complete.
fn take(words: &mut &[Word], is_complete: fn(&str) -> bool) -> String {
    let wraps = words.iter().skip(1).take(MAX_WRAPS).take_while(|word| word.starts_line).count();
    let joined = |count: usize| words.iter().take(count).map(|word| word.text.as_str()).collect::<String>();

    let count = (1..=1 + wraps).find(|count| is_complete(&joined(*count))).unwrap_or(1);
    let word = joined(count);
    *words = words.get(count..).unwrap_or_default();
    word
}

fn is_known_flag(word: &str) -> bool {
    [TOKEN, HASH, SKIP_VERIFICATION, NODE_NAME].contains(&word) || IGNORED.contains(&word)
}

/// Returns whether a word has the form of a flag, unlike the prompt `-bash-5.2$` or the rule `---`.
fn is_flag(word: &str) -> bool {
    word.starts_with('-')
        && word.contains(|char: char| char.is_ascii_alphabetic())
        && word.chars().all(|char| char.is_ascii_alphanumeric() || char == '-')
}

fn is_end_of_address(word: &str) -> bool {
    let port = word.rsplit(':').next().unwrap_or(word);
    port.parse::<u16>().is_ok()
}
