//! Reads the lengths, strings and numbers of RDB files.
//!
//! Lengths are checked against the bytes that are left, before memory is allocated for them.

use std::borrow::Cow;

use super::lzf;
use crate::budget::{Budget, BudgetExceeded, HASH_FIELD_BYTES};
use crate::string::STRING_BYTES_MAX;
use crate::wire::Fault;

/// Lengths by the upper two bits of their first byte.
const SHORT: u8 = 0;
const MIDDLE: u8 = 1;
const LONG: u8 = 2;

/// The first bytes of lengths with 32 and 64 bits.
pub(super) const LENGTH_32: u8 = 0x80;
pub(super) const LENGTH_64: u8 = 0x81;

/// The first bytes of strings that are stored as integers, or compressed.
pub(super) const STRING_I8: u8 = 0xC0;
pub(super) const STRING_I16: u8 = 0xC1;
pub(super) const STRING_I32: u8 = 0xC2;
pub(super) const STRING_LZF: u8 = 0xC3;

const CUT_SHORT: Fault = "cut short";

/// Decompression up to this factor, that of ordinary text, counts as linear. LZF reaches 88.
const EXPANSION_FREE: usize = 4;

/// Bytes that are decompressed and stored in the time of a step.
const BYTES_PER_STEP: usize = 2;

/// What a byte may take once the elements of its string are apart: some have two bytes there, and 64 in memory.
const ELEMENTS_FACTOR: usize = 32;

/// Reads from the start of some bytes.
#[derive(Clone)]
pub(super) struct Reader<'p> {
    rest: &'p [u8],
    lacks_bytes: bool,
    /// `None` in a file, which an operator has chosen.
    budget: Option<&'p Budget>,
    exceeded: Option<BudgetExceeded>,
    spent_bytes: usize,
}

impl<'p> Reader<'p> {
    pub(super) fn new(bytes: &'p [u8]) -> Reader<'p> {
        Reader { rest: bytes, lacks_bytes: false, budget: None, exceeded: None, spent_bytes: 0 }
    }

    /// A reader of a command's payload.
    pub(super) fn within(bytes: &'p [u8], budget: &'p Budget) -> Reader<'p> {
        Reader { budget: Some(budget), ..Reader::new(bytes) }
    }

    /// The cause of the last error, if that was the budget.
    pub(super) fn exceeded(&self) -> Option<BudgetExceeded> {
        self.exceeded
    }

    /// Runs what spends from the budget; without one, from a lifted budget.
    pub(super) fn spend<R>(
        &mut self,
        spend: impl FnOnce(&Budget) -> Result<R, BudgetExceeded>,
    ) -> Result<R, Fault> {
        let spent = match self.budget {
            Some(budget) => spend(budget),
            None => {
                let lifted = Budget::new();
                lifted.lift();
                spend(&lifted)
            }
        };
        spent.map_err(|exceeded| {
            self.exceeded = Some(exceeded);
            "the value is too expensive"
        })
    }

    /// Spends bytes that the payload does not have, and the work to make them.
    pub(super) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Fault> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        self.spend(|budget| {
            budget.spend_bytes(bytes)?;
            budget.spend_work((bytes / BYTES_PER_STEP) as u64)
        })
    }

    fn spend_memory(&mut self, bytes: usize) -> Result<(), Fault> {
        if self.budget.is_some() { self.spend(|budget| budget.spend_memory(bytes)) } else { Ok(()) }
    }

    /// The sum of [`Reader::spend_bytes`], also without a budget.
    pub(super) fn spent_bytes(&self) -> usize {
        self.spent_bytes
    }

    /// Whether everything was read.
    pub(super) fn is_done(&self) -> bool {
        self.rest.is_empty()
    }

    /// Whether an error was due to missing bytes: with more of them it might not occur.
    pub(super) fn lacks_bytes(&self) -> bool {
        self.lacks_bytes
    }

    /// What was not read yet.
    pub(super) fn rest(&self) -> &'p [u8] {
        self.rest
    }

    /// How many bytes are left.
    pub(super) fn left(&self) -> usize {
        self.rest.len()
    }

    pub(super) fn byte(&mut self) -> Result<u8, Fault> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let Some((array, rest)) = self.rest.split_first_chunk() else {
            return Err(self.lack(CUT_SHORT));
        };
        self.rest = rest;
        Ok(*array)
    }

    pub(super) fn bytes(&mut self, count: u64) -> Result<&'p [u8], Fault> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let Some((bytes, rest)) = self.rest.split_at_checked(count) else {
            return Err(self.lack(CUT_SHORT));
        };
        self.rest = rest;
        Ok(bytes)
    }

    /// A length, or another number that is stored as one.
    pub(super) fn length(&mut self) -> Result<u64, Fault> {
        let first = self.byte()?;
        self.length_after(first)
    }

    /// A number of items that follow, each of at least one byte.
    pub(super) fn count(&mut self) -> Result<u64, Fault> {
        let count = self.length()?;
        if count > self.rest.len() as u64 {
            return Err(self.lack("there are fewer bytes than elements"));
        }
        Ok(count)
    }

    /// A string, borrowed unless it was stored as a number or compressed.
    pub(super) fn string(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        self.string_times(1)
    }

    /// The value of a string. It is free: like SETRANGE, it makes at most one of the longest strings.
    pub(super) fn whole_value(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        self.string_times(0)
    }

    /// A string whose elements are each given a place of their own, which takes far more memory.
    pub(super) fn elements(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        let bytes = self.text_of_elements()?;
        self.spend_memory(bytes.len() * ELEMENTS_FACTOR).map(|()| bytes)
    }

    /// The same for a caller that spends the room of the elements itself.
    pub(super) fn text_of_elements(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        self.string_times(ELEMENTS_FACTOR)
    }

    /// A string that takes `factor` bytes for each of its own.
    fn string_times(&mut self, factor: usize) -> Result<Cow<'p, [u8]>, Fault> {
        let number =
            |number: i64| Cow::Owned(itoa::Buffer::new().format(number).as_bytes().to_vec());
        self.spend_memory(HASH_FIELD_BYTES)?;
        Ok(match self.byte()? {
            STRING_I8 => number(i8::from_le_bytes(self.array()?).into()),
            STRING_I16 => number(i16::from_le_bytes(self.array()?).into()),
            STRING_I32 => number(i32::from_le_bytes(self.array()?).into()),
            STRING_LZF => Cow::Owned(self.compressed(factor)?),
            first => {
                let length = self.length_after(first)?;
                let bytes = self.bytes(length)?;
                self.spend_memory(bytes.len())?;
                Cow::Borrowed(bytes)
            }
        })
    }

    fn lack(&mut self, fault: Fault) -> Fault {
        self.lacks_bytes = true;
        fault
    }

    fn compressed(&mut self, factor: usize) -> Result<Vec<u8>, Fault> {
        let (compressed, length) = (self.length()?, self.length()?);
        if length > STRING_BYTES_MAX {
            return Err("a string is too long");
        }
        let (input, length) = (self.bytes(compressed)?, length as usize);
        // A length that the input cannot have is an error of the payload, not of the budget.
        if lzf::may_reach(input, length) {
            self.spend_bytes(length.saturating_sub(input.len() * EXPANSION_FREE) * factor)?;
            self.spend_memory(length)?;
        }
        lzf::decompress(input, length)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Fault> {
        let low = first & 0x3F;
        match first >> 6 {
            SHORT => Ok(low.into()),
            MIDDLE => Ok(u16::from_be_bytes([low, self.byte()?]).into()),
            LONG if first == LENGTH_32 => Ok(u32::from_be_bytes(self.array()?).into()),
            LONG if first == LENGTH_64 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err("the encoding of a length is unknown"),
        }
    }
}
