//! Rewrites the core modules of a component. Their imports and exports do not change, so all other sections are copied.

mod adapters;

use wasm_encoder::ComponentSectionId;

use crate::origins::Origins;
use crate::sections::{self, HEADER};
use crate::{Error, Limit, module};

/// Rewrites a component so that it counts its own fuel.
pub(crate) fn instrument(binary: &[u8], max_interval: u32, origins: &mut Origins) -> Result<Vec<u8>, Error> {
    let mut allocators = adapters::validate_and_find_allocators(binary)?;
    // The enclosing components: the position of each in `binary`, its remaining sections and its output so far.
    let mut parents = Vec::new();
    let (mut start, mut remaining, mut output) = (0, sections::read(binary), binary[..HEADER].to_vec());
    loop {
        let Some(section) = remaining.next().transpose()? else {
            let Some(parent) = parents.pop() else { return Ok(output) };
            let nested = output;
            (start, remaining, output) = parent;
            sections::write(&mut output, ComponentSectionId::Component as u8, &nested)?;
            continue;
        };
        let position = start + section.offset;
        if section.id == ComponentSectionId::Component as u8 {
            parents.push((start, remaining, output));
            Limit::Nesting.check(parents.len())?;
            (start, remaining, output) =
                (position, sections::read(section.content), section.content[..HEADER].to_vec());
        } else if section.id == ComponentSectionId::CoreModule as u8 {
            let module = module::instrument(
                section.content,
                &allocators.remove(&position).unwrap_or_default(),
                max_interval,
                origins,
            )?;
            sections::write(&mut output, section.id, &module)?;
        } else {
            sections::write(&mut output, section.id, section.content)?;
        }
    }
}
