//! Links a RISC-V binary a second time, with each function near its callers and callees.
//!
//! A call takes four bytes if its target is within 1 MiB, and eight bytes otherwise. In the compiler's order, two thirds
//! of husk's calls are long ones.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::cross::Cross;
use crate::run::{output, run};
use crate::toolchain::rust_lld;

/// Number of times that every function is moved. Further rounds gain little.
const ROUNDS: usize = 3;
const AUIPC: u32 = 0x17;
const JALR: u32 = 0x67;
const JAL: u32 = 0x6f;

struct Function<'a> {
    address: u64,
    size: u64,
    name: &'a str,
}

/// Returns the binary `linked` with its functions reordered. `inputs` is the archive that lld's `--reproduce` wrote.
pub(super) fn relink(cross: &Cross, linked: &Path, inputs: &Path) -> Result<Vec<u8>> {
    let symbols = output(cross.tool("nm").args(["--numeric-sort", "--print-size"]).arg(linked))?;
    let (functions, elf) = (parse_functions(&symbols), fs::read(linked)?);
    let neighbours = call_graph(&functions, &elf).with_context(|| format!("{}: invalid ELF file", linked.display()))?;
    let sizes: Vec<_> = functions.iter().map(|function| function.size).collect();
    let names: Vec<_> = order(&sizes, &neighbours).into_iter().map(|index| functions[index].name).collect();

    let dir = inputs.with_extension("");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir(&dir)?;
    run(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(inputs).current_dir(&dir))?;
    fs::write(dir.join("order.txt"), names.join("\n"))?;
    let mut lld = Command::new(rust_lld()?);
    lld.args(["-flavor", "gnu", "@response.txt", "--symbol-ordering-file=order.txt", "--no-warn-symbol-ordering"]);
    // This copy keeps its symbols for debugging.
    let ordered = linked.with_extension("ordered");
    run(lld.arg("-o").arg(&ordered).current_dir(&dir))?;
    fs::remove_dir_all(dir)?;
    Ok(fs::read(ordered)?)
}

/// Returns the functions in the sorted output of `nm`, without their aliases.
fn parse_functions(symbols: &str) -> Vec<Function<'_>> {
    let hex = |digits| u64::from_str_radix(digits, 16).ok();
    let mut functions: Vec<_> = (symbols.lines())
        .filter_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
            [address, size, "t" | "T" | "w" | "W", name] => {
                Some(Function { address: hex(address)?, size: hex(size)?, name })
            }
            _ => None,
        })
        .collect();
    functions.sort_by_key(|function| (function.address, Reverse(function.size)));
    functions.dedup_by_key(|function| function.address);
    functions
}

/// Returns for each function the indices of its callers and callees, once for each call.
fn call_graph(functions: &[Function], elf: &[u8]) -> Option<Vec<Vec<usize>>> {
    let mut neighbours = vec![Vec::new(); functions.len()];
    for (caller, function) in functions.iter().enumerate() {
        let code = loaded_bytes(elf, function.address)?.get(..function.size as usize)?;
        for target in jump_targets(code, function.address) {
            if let Ok(callee) = functions.binary_search_by_key(&target, |function| function.address)
                && callee != caller
            {
                neighbours[caller].push(callee);
                neighbours[callee].push(caller);
            }
        }
    }
    Some(neighbours)
}

/// Returns the bytes of a 64-bit little-endian ELF file, starting with the one that is loaded at `address`.
fn loaded_bytes(elf: &[u8], address: u64) -> Option<&[u8]> {
    const PT_LOAD: u32 = 1;
    const PROGRAM_HEADER_SIZE: u64 = 56;
    let word = |offset: u64| Some(u64::from_le_bytes(*elf.get(offset as usize..)?.first_chunk()?));
    let (e_phoff, e_phnum) = (word(32)?, word(56)? & 0xffff);
    (0..e_phnum).find_map(|index| {
        let field = |offset| word(e_phoff + index * PROGRAM_HEADER_SIZE + offset);
        let (p_type, p_offset, p_vaddr, p_filesz) = (field(0)? as u32, field(8)?, field(16)?, field(32)?);
        let offset = address.checked_sub(p_vaddr).filter(|offset| p_type == PT_LOAD && *offset < p_filesz)?;
        elf.get((p_offset + offset) as usize..)
    })
}

/// Returns the targets of `jal`, and of `auipc` followed by `jalr`, in code that starts at `address`.
fn jump_targets(code: &[u8], address: u64) -> Vec<u64> {
    let word = |offset: usize| Some(u32::from_le_bytes(*code.get(offset..)?.first_chunk()?));
    let (mut targets, mut offset) = (Vec::new(), 0);
    while let Some(first) = word(offset) {
        let distance = match (first & 0x7f, word(offset + 4)) {
            (JAL, _) => {
                let bits = (first & 0xf_f000) | ((first >> 9) & 0x800) | ((first >> 20) & 0x7fe);
                Some(bits.cast_signed() | ((first.cast_signed() >> 31) << 20))
            }
            (AUIPC, Some(second)) if second & 0x7f == JALR => {
                Some((first & !0xfff).cast_signed().wrapping_add(second.cast_signed() >> 20))
            }
            _ => None,
        };
        targets.extend(distance.map(|distance| (address + offset as u64).wrapping_add_signed(distance.into())));
        // A compressed instruction has two bytes.
        offset += if first & 3 == 3 { 4 } else { 2 };
    }
    targets
}

/// Returns the indices of the functions in their new order. Each moves to the median position of its neighbours.
fn order(sizes: &[u64], neighbours: &[Vec<usize>]) -> Vec<usize> {
    let mut order: Vec<_> = (0..sizes.len()).collect();
    for _ in 0..ROUNDS {
        let (mut positions, mut end) = (vec![0; sizes.len()], 0);
        for &function in &order {
            positions[function] = end + sizes[function] / 2;
            end += sizes[function];
        }
        for (function, neighbours) in neighbours.iter().enumerate().filter(|(_, all)| !all.is_empty()) {
            let mut around: Vec<_> = neighbours.iter().map(|&neighbour| positions[neighbour]).collect();
            positions[function] = *around.select_nth_unstable((neighbours.len() - 1) / 2).1;
        }
        order.sort_by_key(|&function| positions[function]);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_calls_are_decoded() {
        // nop (compressed); jal -2; jal 0x1800; auipc ra, 0x200; jalr -16(ra)
        let words = [0xffff_f0ef_u32, 0x0010_10ef, 0x0020_0097, 0xff00_80e7];
        let code = [&[1, 0][..], words.map(u32::to_le_bytes).as_flattened()].concat();
        assert_eq!(jump_targets(&code, 0x1000), [0x1000, 0x2806, 0x20_0ffa]);
    }

    #[test]
    fn callers_move_next_to_callees() {
        assert_eq!(order(&[8; 4], &[vec![3], vec![], vec![], vec![0]]), [1, 2, 0, 3]);
    }
}
