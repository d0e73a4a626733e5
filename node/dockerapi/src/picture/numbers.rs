//! Small numbers that stand for ids in the picture.
//!
//! Owns: their assignment. Released numbers are used again, so that viewers can keep dense arrays.

use std::collections::BTreeMap;

/// Numbers of one kind of object, from 0.
pub struct Numbers<Id> {
    known: BTreeMap<Id, u32>,
    free: Vec<u32>,
    next: u32,
}

impl<Id> Default for Numbers<Id> {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            free: Vec::new(),
            next: 0,
        }
    }
}

impl<Id: Ord + Copy> Numbers<Id> {
    /// Returns the number of an object, which gets one if it has none.
    pub fn number(&mut self, id: Id) -> u32 {
        if let Some(number) = self.known.get(&id) {
            return *number;
        }
        let number = self.free.pop().unwrap_or_else(|| {
            let number = self.next;
            self.next = self.next.saturating_add(1);
            number
        });
        self.known.insert(id, number);
        number
    }

    /// Returns the number of an object that has one.
    pub fn find(&self, id: &Id) -> Option<u32> {
        self.known.get(id).copied()
    }

    /// Releases the number of an object and returns it.
    pub fn release(&mut self, id: &Id) -> Option<u32> {
        let number = self.known.remove(id)?;
        self.free.push(number);
        Some(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_released_numbers() {
        let mut numbers = Numbers::default();
        assert_eq!((numbers.number('a'), numbers.number('b')), (0, 1));
        assert_eq!(numbers.number('a'), 0);
        assert_eq!(
            (numbers.release(&'a'), numbers.release(&'a')),
            (Some(0), None)
        );
        assert_eq!((numbers.number('c'), numbers.find(&'a')), (0, None));
        assert_eq!(numbers.number('d'), 2);
    }
}
