//! Generator of the classic BPF programs that filter system calls.
//!
//! ```text
//! call for another architecture          kills the process
//! call of the x32 interface of x86_64    fails with ENOSYS, as on a kernel without it
//! listed call                            `matched` if it has no conditions or one of them holds
//! any other call                         `otherwise`
//! ```
//! Invariants: the program of an architecture is the same wherever it is generated. Every jump leads
//! forward and stays within the instructions of one call, because conditional jumps skip at most
//! 255 instructions.
//!
//! The kernel evaluates programs once when they are installed and remembers the calls that they
//! always allow, so their length costs such a call nothing.

use libc::{c_long, sock_filter};
use std::collections::BTreeMap;
use std::num::TryFromIntError;

/// Flags of [`Architecture`].
const WORDS_OF_64_BITS: u32 = 0x8000_0000;
const LITTLE_ENDIAN: u32 = 0x4000_0000;

/// Architecture by its `AUDIT_ARCH_…` number: machine number of ELF files and flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Architecture(pub u32);

impl Architecture {
    pub const X86_64: Self = Self(62 | WORDS_OF_64_BITS | LITTLE_ENDIAN);

    /// Architecture that this binary was built for.
    #[cfg(target_arch = "x86_64")]
    pub const OWN: Self = Self::X86_64;
    #[cfg(target_arch = "aarch64")]
    pub const OWN: Self = Self(183 | WORDS_OF_64_BITS | LITTLE_ENDIAN);
    #[cfg(target_arch = "riscv64")]
    pub const OWN: Self = Self(243 | WORDS_OF_64_BITS | LITTLE_ENDIAN);
    #[cfg(target_arch = "arm")]
    pub const OWN: Self = Self(40 | LITTLE_ENDIAN);
    #[cfg(target_arch = "s390x")]
    pub const OWN: Self = Self(22 | WORDS_OF_64_BITS);

    /// Returns the offset of the low half of an argument in `struct seccomp_data`.
    fn offset(self, argument: u8) -> u32 {
        let start = ARGUMENTS + 8 * u32::from(argument);
        if self.0 & LITTLE_ENDIAN == 0 {
            start + 4
        } else {
            start
        }
    }
}

/// Offsets in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// First number of the x32 interface. Without a check a deny list would not apply to its calls.
const X32: u32 = 0x4000_0000;

const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
const AND: u16 = (libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16;
const SKIP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const IF_AT_LEAST: u16 = (libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

fn instruction(code: u16, k: u32) -> sock_filter {
    branch(code, k, 0, 0)
}

/// Creates a comparison that skips `jt` instructions if it holds, and `jf` otherwise.
fn branch(code: u16, k: u32, jt: u8, jf: u8) -> sock_filter {
    sock_filter { code, jt, jf, k }
}

/// Creates the answer of a filter that makes a call fail.
pub fn errno(code: i32) -> u32 {
    libc::SECCOMP_RET_ERRNO | code.cast_unsigned()
}

/// Condition on the low 32 bits of an argument. The kernel ignores the high ones of the arguments
/// that are filtered.
#[derive(Clone, Debug)]
pub struct Condition {
    argument: u8,
    mask: u32,
    values: Vec<u32>,
    /// Requires one of the values if set, and none of them otherwise.
    among: bool,
}

impl Condition {
    /// Creates a condition that holds if the argument has one of the values.
    pub fn any_of(argument: u8, values: &[u32]) -> Self {
        Self {
            argument,
            mask: u32::MAX,
            values: values.to_vec(),
            among: true,
        }
    }

    /// Creates a condition that holds if the argument has none of the values.
    pub fn none_of(argument: u8, values: &[u32]) -> Self {
        Self {
            among: false,
            ..Self::any_of(argument, values)
        }
    }

    /// Limits the comparison to the bits of the mask.
    pub fn masked(self, mask: u32) -> Self {
        Self { mask, ..self }
    }

    /// Creates instructions that return the answer if the condition holds, and go on otherwise.
    fn instructions(
        &self,
        arch: Architecture,
        answer: u32,
    ) -> Result<Vec<sock_filter>, TryFromIntError> {
        let mut all = vec![
            instruction(LOAD, arch.offset(self.argument)),
            instruction(AND, self.mask),
        ];
        // An equal value skips the remaining comparisons and the instruction after them.
        let mut skipped = u8::try_from(self.values.len())?;
        for value in &self.values {
            all.push(branch(IF_EQUAL, *value, skipped, 0));
            skipped -= 1;
        }
        if self.among {
            all.push(instruction(SKIP, 1));
        }
        all.push(instruction(RETURN, answer));
        Ok(all)
    }
}

/// Conditions of each listed call. A call without any always matches.
pub type Rules = BTreeMap<c_long, Vec<Condition>>;

/// Filter of system calls.
#[derive(Clone, Debug)]
pub struct Filter {
    pub rules: Rules,
    /// Answers (`SECCOMP_RET_…`).
    pub matched: u32,
    pub otherwise: u32,
}

impl Filter {
    /// Creates the program for an architecture. Fails if the conditions of a call are too long.
    pub fn program(&self, arch: Architecture) -> Result<Vec<sock_filter>, TryFromIntError> {
        let mut program = vec![
            instruction(LOAD, ARCHITECTURE),
            branch(IF_EQUAL, arch.0, 1, 0),
            instruction(RETURN, libc::SECCOMP_RET_KILL_PROCESS),
            instruction(LOAD, NUMBER),
        ];
        if arch == Architecture::X86_64 {
            program.push(branch(IF_AT_LEAST, X32, 0, 1));
            program.push(instruction(RETURN, errno(libc::ENOSYS)));
        }
        for (call, conditions) in &self.rules {
            let mut decision = Vec::new();
            for condition in conditions {
                decision.extend(condition.instructions(arch, self.matched)?);
            }
            let last = if conditions.is_empty() {
                self.matched
            } else {
                self.otherwise
            };
            decision.push(instruction(RETURN, last));
            let length = u8::try_from(decision.len())?;
            program.push(branch(IF_EQUAL, u32::try_from(*call)?, 0, length));
            program.extend(decision);
        }
        program.push(instruction(RETURN, self.otherwise));
        Ok(program)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::confine::seccomp::interpreter::{Call, evaluate};

    /// Architecture with the numbers of some of its calls.
    struct Sample {
        name: &'static str,
        arch: Architecture,
        big_endian: bool,
        read: c_long,
        ioctl: c_long,
        execve: c_long,
    }

    #[rustfmt::skip]
    const ALL: [Sample; 5] = [
        Sample { name: "x86_64", arch: Architecture(0xc000_003e), big_endian: false, read: 0, ioctl: 16, execve: 59 },
        Sample { name: "aarch64", arch: Architecture(0xc000_00b7), big_endian: false, read: 63, ioctl: 29, execve: 221 },
        Sample { name: "riscv64", arch: Architecture(0xc000_00f3), big_endian: false, read: 63, ioctl: 29, execve: 221 },
        Sample { name: "arm", arch: Architecture(0x4000_0028), big_endian: false, read: 3, ioctl: 54, execve: 11 },
        Sample { name: "s390x", arch: Architecture(0x8000_0016), big_endian: true, read: 3, ioctl: 54, execve: 11 },
    ];

    const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;

    impl Sample {
        fn call(&self, number: c_long, arguments: &[u64]) -> Call {
            Call::new(self.arch, self.big_endian, number, arguments)
        }

        /// Allow list of `read`, and of `ioctl` under a condition.
        fn allow_list(&self, condition: Condition) -> Vec<sock_filter> {
            let filter = Filter {
                rules: BTreeMap::from([(self.read, vec![]), (self.ioctl, vec![condition])]),
                matched: ALLOW,
                otherwise: errno(libc::ENOSYS),
            };
            filter.program(self.arch).unwrap()
        }
    }

    /// Checks which second arguments of `ioctl` satisfy a condition, on each architecture.
    fn check(condition: &Condition, holds: &[u64], fails: &[u64]) {
        for sample in &ALL {
            let program = sample.allow_list(condition.clone());
            let answer = |argument| evaluate(&program, &sample.call(sample.ioctl, &[7, argument]));
            for argument in holds {
                assert_eq!(answer(*argument), ALLOW, "{} {argument:#x}", sample.name);
            }
            for argument in fails {
                let refused = errno(libc::ENOSYS);
                assert_eq!(answer(*argument), refused, "{} {argument:#x}", sample.name);
            }
        }
    }

    #[test]
    fn only_listed_calls_match() {
        for sample in &ALL {
            let program = sample.allow_list(Condition::any_of(1, &[5]));
            let answer = |number| evaluate(&program, &sample.call(number, &[]));
            assert_eq!(answer(sample.read), ALLOW, "{}", sample.name);
            for other in [sample.execve, 1_000, 0x0fff_ffff] {
                let refused = errno(libc::ENOSYS);
                assert_eq!(answer(other), refused, "{} {other}", sample.name);
            }
        }
    }

    #[test]
    fn conditions_compare_low_halves_of_arguments() {
        let wanted = Condition::any_of(1, &[5, 6, 0xffff_ffff]);
        check(
            &wanted,
            &[5, 6, 0xffff_ffff, 0x9_0000_0005],
            &[0, 7, 0x5_0000_0000, 0x5_0000_0007],
        );
        let unwanted = Condition::none_of(1, &[5, 6]);
        check(&unwanted, &[0, 7, 0x5_0000_0000], &[5, 6, 0x7_0000_0005]);
    }

    #[test]
    fn masks_limit_comparisons() {
        let kind = Condition::none_of(1, &[1, 2]).masked(0xf);
        check(&kind, &[0, 3, 0x13], &[1, 2, 0x8_0001]);
        let flag = Condition::any_of(1, &[0]).masked(0x10);
        check(&flag, &[0, 0x2f], &[0x10, 0x3f]);
    }

    #[test]
    fn one_condition_of_a_call_suffices() {
        for sample in &ALL {
            let conditions = vec![Condition::any_of(0, &[1]), Condition::none_of(1, &[2])];
            let filter = Filter {
                rules: BTreeMap::from([(sample.ioctl, conditions)]),
                matched: errno(libc::EPERM),
                otherwise: ALLOW,
            };
            let program = filter.program(sample.arch).unwrap();
            let answer = |arguments| evaluate(&program, &sample.call(sample.ioctl, arguments));
            assert_eq!(answer(&[1, 2]), errno(libc::EPERM), "{}", sample.name);
            assert_eq!(answer(&[0, 3]), errno(libc::EPERM), "{}", sample.name);
            assert_eq!(answer(&[0, 2]), ALLOW, "{}", sample.name);
        }
    }

    #[test]
    fn calls_for_other_architectures_kill_the_process() {
        for own in &ALL {
            let program = own.allow_list(Condition::any_of(1, &[5]));
            for other in ALL.iter().filter(|other| other.name != own.name) {
                let call = Call::new(other.arch, own.big_endian, own.read, &[]);
                let answer = evaluate(&program, &call);
                assert_eq!(answer, libc::SECCOMP_RET_KILL_PROCESS, "{}", own.name);
            }
        }
    }

    #[test]
    fn deny_lists_exclude_x32_calls() {
        let filter = Filter {
            rules: Rules::new(),
            matched: errno(libc::EPERM),
            otherwise: ALLOW,
        };
        let [x86_64, others @ ..] = &ALL;
        let answer = |sample: &Sample| {
            let program = filter.program(sample.arch).unwrap();
            evaluate(&program, &sample.call(0x4000_0000 + sample.execve, &[]))
        };
        assert_eq!(answer(x86_64), errno(libc::ENOSYS));
        for sample in others {
            assert_eq!(answer(sample), ALLOW, "{}", sample.name);
        }
    }

    #[test]
    fn the_own_architecture_is_known() {
        let own = ALL
            .iter()
            .find(|sample| sample.name == std::env::consts::ARCH)
            .unwrap();
        assert_eq!(own.arch, Architecture::OWN);
        assert_eq!(own.read, libc::SYS_read);
    }

    #[test]
    fn too_many_values_are_an_error() {
        let filter = Filter {
            rules: BTreeMap::from([(1, vec![Condition::any_of(0, &[0; 256])])]),
            matched: ALLOW,
            otherwise: errno(libc::EPERM),
        };
        assert!(filter.program(Architecture::OWN).is_err());
    }
}
