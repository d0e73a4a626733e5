//! Source of new ids. The caller provides it, since the planner has no random numbers.

/// Source of 16 random bytes.
pub type Mint<'a> = dyn FnMut() -> [u8; 16] + 'a;
