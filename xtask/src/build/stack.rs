//! Computes the stack that the eBPF programs take on the oldest kernels. Newer ones round frames more finely, so a program that
//! loads there may still be refused by Linux 5.15 and 6.1 (`check_max_stack_depth` in kernel/bpf/verifier.c).

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use object::{
    File, Object as _, ObjectSection as _, ObjectSymbol as _, RelocationTarget, Symbol, SymbolKind,
};

/// The kernel allows 512 bytes. The rest is left for the next change, and for another compiler.
const BUDGET: u32 = 512 - 64;

/// Each frame is rounded up to a multiple of this many bytes.
const GRANULE: u32 = 32;

/// The most functions in a chain of calls.
const MAX_FRAMES: usize = 8;

// Opcodes, classes and registers of RFC 9669.
const MOVE_REGISTER: u8 = 0xbf;
const ADD_IMMEDIATE: u8 = 0x07;
const CALL: u8 = 0x85;
const LOCAL_FUNCTION: u8 = 1;
const LOAD: u8 = 1;
const STORES: [u8; 2] = [2, 3];
const FRAME_POINTER: u8 = 10;

type Instruction = [u8; 8];

/// The index of a section, and an offset in it.
type Position = (usize, u64);

struct Function {
    name: String,
    /// Bytes of stack.
    frame: u32,
    callees: Vec<Position>,
}

/// Returns the most bytes that a program takes. Fails with the chain of calls if they exceed the budget.
pub(super) fn check(object: &[u8]) -> Result<u32> {
    let file = File::parse(object).context("could not parse the eBPF object")?;
    let symbols = file.symbols().filter(|it| it.kind() == SymbolKind::Text);
    check_functions(
        &symbols
            .map(|it| function(&file, &it))
            .collect::<Result<_>>()?,
    )
}

fn check_functions(functions: &BTreeMap<Position, Function>) -> Result<u32> {
    let mut chains: Vec<Vec<&Function>> = functions.values().map(|it| vec![it]).collect();
    let mut most = 0;
    while let Some(chain) = chains.pop() {
        let bytes = chain
            .iter()
            .map(|it| it.frame.max(1).next_multiple_of(GRANULE))
            .sum();
        ensure!(
            bytes <= BUDGET && chain.len() <= MAX_FRAMES,
            "these calls take {bytes} bytes of stack in {} frames, but the budget is {BUDGET} bytes in {MAX_FRAMES} frames; move large values into slots:\n{}",
            chain.len(),
            chain
                .iter()
                .map(|it| format!("{:5} {}", it.frame, it.name))
                .collect::<Vec<_>>()
                .join("\n"),
        );
        most = most.max(bytes);
        for position in chain.last().iter().flat_map(|it| &it.callees) {
            let callee = functions
                .get(position)
                .context("a call in the eBPF object leads to no function")?;
            chains.push([&chain[..], &[callee]].concat());
        }
    }
    Ok(most)
}

fn function(file: &File<'_>, symbol: &Symbol<'_, '_>) -> Result<(Position, Function)> {
    let position = |symbol: &Symbol<'_, '_>| Some((symbol.section_index()?.0, symbol.address()));
    let name = symbol.name()?.to_owned();
    let lacks_code = || format!("function {name} has no code");
    let section = file.section_by_index(symbol.section_index().with_context(lacks_code)?)?;
    let code = section.data_range(symbol.address(), symbol.size())?;
    let (code, _) = code.with_context(lacks_code)?.as_chunks::<8>();
    let mut callees = Vec::new();
    for (at, &[opcode, registers, _, _, distance @ ..]) in (symbol.address()..).step_by(8).zip(code)
    {
        if opcode != CALL || registers >> 4 != LOCAL_FUNCTION {
            continue;
        }
        let relocation = section.relocations().find(|(offset, _)| *offset == at);
        let (index, base) =
            if let Some(RelocationTarget::Symbol(target)) = relocation.map(|it| it.1.target()) {
                position(&file.symbol_by_index(target)?)
                    .with_context(|| format!("{name} calls an undefined function"))?
            } else {
                (section.index().0, at)
            };
        callees.push((
            index,
            base.wrapping_add_signed(8 * (i64::from(i32::from_le_bytes(distance)) + 1)),
        ));
    }
    callees.sort_unstable();
    callees.dedup();
    let frame = frame(code);
    Ok((
        (section.index().0, symbol.address()),
        Function {
            name,
            frame,
            callees,
        },
    ))
}

/// The farthest that a function accesses its stack, or points into it.
fn frame(code: &[Instruction]) -> u32 {
    let (mut lowest, mut is_frame_pointer) = (0, [false; 16]);
    for &[opcode, registers, low, high, immediate @ ..] in code {
        let (class, destination, source) = (opcode & 7, registers & 0xf, registers >> 4);
        let is_copy = &mut is_frame_pointer[usize::from(destination)];
        if class == LOAD && source == FRAME_POINTER
            || STORES.contains(&class) && destination == FRAME_POINTER
        {
            lowest = lowest.min(i16::from_le_bytes([low, high]).into());
        } else if opcode == MOVE_REGISTER {
            *is_copy = source == FRAME_POINTER;
        } else if opcode == ADD_IMMEDIATE && std::mem::take(is_copy) {
            lowest = i32::from_le_bytes(immediate).min(lowest);
        }
    }
    lowest.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accesses_and_pointers_count_for_a_frame() {
        let store_at_16 = [0x7b, 0x1a, 0xf0, 0xff, 0, 0, 0, 0];
        let copy_to_r2 = [0xbf, 0xa2, 0, 0, 0, 0, 0, 0];
        let r2_minus_40 = [0x07, 0x02, 0, 0, 0xd8, 0xff, 0xff, 0xff];

        assert_eq!(frame(&[store_at_16, r2_minus_40]), 16);
        assert_eq!(frame(&[copy_to_r2, store_at_16, r2_minus_40]), 40);
    }

    #[test]
    fn frames_are_rounded_before_they_are_added() {
        let chain = |frames: &[u32]| {
            let function = |(at, &frame): (u64, &u32)| {
                let callees = Vec::from_iter(at.checked_sub(1).map(|it| (0, it)));
                (
                    (0, at),
                    Function {
                        name: at.to_string(),
                        frame,
                        callees,
                    },
                )
            };
            check_functions(&(0..).zip(frames).map(function).collect()).ok()
        };

        assert_eq!(chain(&[0, 192, 200]), Some(448));
        assert_eq!(chain(&[0, 200, 200]), None);
        assert_eq!(chain(&[0; 9]), None);
    }
}
