//! Interpreter of the classic BPF instructions that filters of system calls use, for tests.
//!
//! Never: tolerates an instruction or a jump that the kernel would reject.

use super::bpf::Architecture;
use libc::{c_long, sock_filter};

/// System call as the kernel of an architecture describes it to a filter (`struct seccomp_data`).
pub struct Call {
    data: Vec<u8>,
    big_endian: bool,
}

impl Call {
    /// Creates a call; missing arguments are zero.
    pub fn new(arch: Architecture, big_endian: bool, number: c_long, arguments: &[u64]) -> Self {
        let mut call = Self {
            data: Vec::new(),
            big_endian,
        };
        call.push_word(u32::try_from(number).unwrap());
        call.push_word(arch.0);
        let instruction_pointer = 0x1234_5678_9abc_def0;
        call.push_long(instruction_pointer);
        for index in 0..6 {
            call.push_long(arguments.get(index).copied().unwrap_or(0));
        }
        call
    }

    fn push_word(&mut self, value: u32) {
        self.data.extend(if self.big_endian {
            value.to_be_bytes()
        } else {
            value.to_le_bytes()
        });
    }

    fn push_long(&mut self, value: u64) {
        self.data.extend(if self.big_endian {
            value.to_be_bytes()
        } else {
            value.to_le_bytes()
        });
    }

    fn word(&self, offset: u32) -> u32 {
        let start = usize::try_from(offset).unwrap();
        assert_eq!(start % 4, 0, "the kernel rejects such a load");
        let bytes: [u8; 4] = self.data[start..start + 4].try_into().unwrap();
        if self.big_endian {
            u32::from_be_bytes(bytes)
        } else {
            u32::from_le_bytes(bytes)
        }
    }
}

/// Returns the answer of a program to a call.
pub fn evaluate(program: &[sock_filter], call: &Call) -> u32 {
    let mut accumulator = 0;
    let mut next = 0;
    loop {
        let sock_filter { code, jt, jf, k } = program[next];
        next += 1;
        let skipped = |holds: bool| usize::from(if holds { jt } else { jf });
        match code {
            // BPF_LD | BPF_W | BPF_ABS
            0x20 => accumulator = call.word(k),
            // BPF_ALU | BPF_AND | BPF_K
            0x54 => accumulator &= k,
            // BPF_JMP | BPF_JA
            0x05 => next += usize::try_from(k).unwrap(),
            // BPF_JMP | BPF_JEQ | BPF_K
            0x15 => next += skipped(accumulator == k),
            // BPF_JMP | BPF_JGE | BPF_K
            0x35 => next += skipped(accumulator >= k),
            // BPF_RET | BPF_K
            0x06 => return k,
            other => panic!("unexpected instruction {other:#x}"),
        }
    }
}
