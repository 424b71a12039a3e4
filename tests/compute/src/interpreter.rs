//! A bytecode interpreter, whose time goes into dispatching very short instructions.

use std::hint::black_box;

#[derive(Clone, Copy)]
enum Instruction {
    Push(i32),
    Load(u8),
    Store(u8),
    Add,
    Multiply,
    And,
    ShiftRight,
    Less,
    Jump(u16),
    JumpIfZero(u16),
    Halt,
}

/// Counts the steps of the Collatz sequences of the numbers up to 1,000 on a stack machine.
pub(crate) fn bytecode() -> u64 {
    use Instruction::{Add, And, Halt, Jump, JumpIfZero, Less, Load, Multiply, Push, ShiftRight, Store};
    let (start, value, steps) = (0, 1, 2);
    let program: [&[Instruction]; 8] = [
        // 0: select the next starting value.
        &[Load(start), Push(1), Add, Store(start), Load(start), Store(value)],
        // 6: the sequence ends at 1.
        &[Push(1), Load(value), Less, JumpIfZero(30)],
        // 10
        &[Load(steps), Push(1), Add, Store(steps)],
        // 14
        &[Load(value), Load(value), Push(1), And, JumpIfZero(26)],
        // 19: the value is odd.
        &[Push(3), Multiply, Push(1), Add, Store(value), Jump(6), Halt],
        // 26: the value is even.
        &[Push(1), ShiftRight, Store(value), Jump(6)],
        // 30
        &[Push(999), Load(start), Less, JumpIfZero(0)],
        &[Load(steps), Halt],
    ];
    run(&black_box(program.concat())).expect("the stack does not underflow").cast_unsigned()
}

fn run(program: &[Instruction]) -> Option<i64> {
    fn binary(stack: &mut Vec<i64>, operation: impl Fn(i64, i64) -> i64) -> Option<()> {
        let right = stack.pop()?;
        let left = stack.last_mut()?;
        *left = operation(*left, right);
        Some(())
    }
    let (mut stack, mut variables, mut next) = (Vec::new(), [0; 8], 0);
    loop {
        let instruction = program[next];
        next += 1;
        match instruction {
            Instruction::Push(value) => stack.push(value.into()),
            Instruction::Load(index) => stack.push(variables[usize::from(index)]),
            Instruction::Store(index) => variables[usize::from(index)] = stack.pop()?,
            Instruction::Add => binary(&mut stack, i64::wrapping_add)?,
            Instruction::Multiply => binary(&mut stack, i64::wrapping_mul)?,
            Instruction::And => binary(&mut stack, |left, right| left & right)?,
            Instruction::ShiftRight => binary(&mut stack, |left, right| left.wrapping_shr(right as u32))?,
            Instruction::Less => binary(&mut stack, |left, right| (left < right).into())?,
            Instruction::Jump(target) => next = target.into(),
            Instruction::JumpIfZero(target) => {
                if stack.pop()? == 0 {
                    next = target.into();
                }
            }
            Instruction::Halt => return stack.pop(),
        }
    }
}
