//! `envsubst`, from GNU gettext. The entry points of images such as nginx use it to fill in templates.

use std::io::Write;

use super::{Context, Status};
use crate::cmdline;
use crate::regex::{Captures, Regex, Syntax};

/// `envsubst [VARIABLES]`. Replaces `$NAME` and `${NAME}` in the input, or only those that the operand contains.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?.at_most(1)?;
    let regex = Regex::new(br"\$([[:alpha:]_]\w*)|\$\{([[:alpha:]_]\w*)\}", Syntax::Extended)?;
    let name = |found: &Captures, text: &[u8]| [found.group(1, text), found.group(2, text)].concat();
    let names = |text: &[u8]| regex.find_all(text).map(|found| name(&found, text)).collect::<Vec<_>>();
    let selected = options.operands.first().map(|text| names(text.as_bytes()));
    context.for_each_line(&["-"], b'\n', &mut |context, line| {
        let (mut text, mut end) = (Vec::new(), 0);
        for found in regex.find_all(line) {
            let name = name(&found, line);
            if selected.as_ref().is_none_or(|selected| selected.contains(&name)) {
                let value = context.shell.vars.exported().find(|(known, _)| known.as_bytes() == name);
                text.extend(&line[end..found.range().start]);
                text.extend(value.unwrap_or_default().1.bytes());
                end = found.range().end;
            }
        }
        text.extend(&line[end..]);
        Ok(context.output.write_all(&text)?)
    })
}
