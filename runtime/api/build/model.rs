//! The parsed lines of `schema/schema.txt`. `schema/README.md` describes their parts.

/// The packages whose types keep their plain names if another package has the same name, in order of precedence.
const PREFERRED: [&str; 3] = ["core.v1", "autoscaling.v2", "scheduling.v1beta1"];

pub(crate) struct Struct<'a> {
    pub(crate) name: &'a str,
    /// The name, with the package as a prefix if it is ambiguous.
    pub(crate) unique_name: String,
    /// The API version, if the struct is a kind.
    pub(crate) api_version: Option<&'a str>,
    pub(crate) is_atomic: bool,
    pub(crate) fields: Vec<Field<'a>>,
}

pub(crate) struct Field<'a> {
    pub(crate) name: &'a str,
    pub(crate) presence: &'a str,
    pub(crate) container: &'a str,
    pub(crate) item: &'a str,
    /// Index of the struct that `item` names.
    pub(crate) target: Option<usize>,
    pub(crate) relation: &'a str,
    pub(crate) patch: &'a str,
    pub(crate) tag: &'a str,
    pub(crate) usage: &'a str,
}

pub(crate) fn parse(text: &str) -> Vec<Struct<'_>> {
    let lines: Vec<Vec<&str>> =
        text.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect()).collect();
    let paths: Vec<&str> = lines.iter().map(|words| words[0]).collect();

    let mut structs = Vec::new();
    for words in &lines {
        let (package, name) = words[0].rsplit_once('.').unwrap_or_default();
        let owner = PREFERRED.into_iter().find(|owner| paths.contains(&format!("{owner}.{name}").as_str()));
        let prefix = if owner.is_some_and(|owner| owner != package) { package } else { "" };
        let prefix: String = prefix.split_terminator('.').map(|part| part[..1].to_uppercase() + &part[1..]).collect();

        structs.push(Struct {
            name,
            unique_name: prefix + name,
            api_version: words[1].rsplit_once('/').map(|(version, _)| version),
            is_atomic: words[2] == "atomic",
            fields: words[3..].iter().map(|word| parse_field(word, &paths)).collect(),
        });
    }
    structs
}

fn parse_field<'a>(word: &'a str, paths: &[&str]) -> Field<'a> {
    let mut parts = word.split(':');
    let [name, presence, container, item, relation, patch, tag, usage] =
        [(); 8].map(|()| parts.next().unwrap_or_default());
    let target = paths.iter().position(|path| *path == item);
    Field { name, presence, container, item, target, relation, patch, tag, usage }
}

/// Converts a name as k8s-openapi does: `hostIPC` becomes `host_ipc`, and `podIPs` becomes `pod_ips`.
pub(crate) fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for (index, letter) in name.char_indices() {
        let rest = &name[index + 1..];
        let follows_acronym = name[..index].ends_with(char::is_uppercase);
        let starts_word = !follows_acronym || (rest.starts_with(char::is_lowercase) && rest != "s");

        if index > 0 && letter.is_uppercase() && starts_word {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
