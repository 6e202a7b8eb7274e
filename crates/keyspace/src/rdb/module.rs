//! The form of values that belong to Redis' modules: the id of the type, then parts, each after a number for its kind.

use std::borrow::Cow;

use super::reader::Reader;
use super::writer::{put_length, put_string};
use super::{bloom, countmin, cuckoo, json, kind, tdigest, topk};
use crate::budget::{Budget, BudgetExceeded};
use crate::object::{Data, Object};
use crate::value::Kind;
use crate::wire::Fault;

/// The characters in the names of types, by their number in ids.
pub(super) const CHARACTERS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// What precedes each part.
pub(super) mod part {
    pub(in crate::rdb) const END: u64 = 0;
    pub(in crate::rdb) const SIGNED: u64 = 1;
    pub(in crate::rdb) const UNSIGNED: u64 = 2;
    pub(in crate::rdb) const FLOAT: u64 = 3;
    pub(in crate::rdb) const DOUBLE: u64 = 4;
    pub(in crate::rdb) const STRING: u64 = 5;
}

/// The types that are supported, with the version of their parts that Redis 8.2 writes.
const VERSIONS: [(Kind, u64); 6] = [
    (Kind::Json, 3),
    (Kind::Bloom, 4),
    (Kind::CountMin, 0),
    (Kind::TopK, 0),
    (Kind::Tdigest, 0),
    (Kind::Cuckoo, 4),
];

/// The id of a type: its name in nine characters of six bits, and ten bits for the version.
fn id(kind: Kind, version: u64) -> u64 {
    let number = |character: &u8| CHARACTERS.iter().position(|known| known == character);
    let name = kind.name().as_bytes().iter().fold(0, |id, character| {
        id << 6 | number(character).expect("names have only these characters") as u64
    });
    name << 10 | version
}

/// Reads a value after its type, which is that of all values of modules.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<Object, Fault> {
    let wanted = reader.length()?;
    let found = VERSIONS.into_iter().find(|(kind, version)| id(*kind, *version) == wanted);
    let (kind, _) = found.ok_or("it belongs to an unknown module")?;
    let mut parts = Parts(reader);
    let object = match kind {
        Kind::Json => json::read(&mut parts)?.into_object(),
        Kind::Bloom => bloom::read(&mut parts)?.into_object(),
        Kind::CountMin => countmin::read(&mut parts)?.into_object(),
        Kind::TopK => topk::read(&mut parts)?.into_object(),
        Kind::Tdigest => tdigest::read(&mut parts)?.into_object(),
        Kind::Cuckoo => cuckoo::read(&mut parts)?.into_object(),
        _ => unreachable!("it is in VERSIONS"),
    };
    parts.end()?;
    Ok(object)
}

/// Reads the parts of a value.
pub(super) struct Parts<'r, 'p>(pub(super) &'r mut Reader<'p>);

impl<'p> Parts<'_, 'p> {
    pub(super) fn unsigned(&mut self) -> Result<u64, Fault> {
        self.expect(part::UNSIGNED)?;
        self.0.length()
    }

    /// Redis marks it as signed or not, depending on its version.
    pub(super) fn signed(&mut self) -> Result<i64, Fault> {
        match self.0.length()? {
            part::SIGNED | part::UNSIGNED => Ok(self.0.length()? as i64),
            _ => Err("a part of another kind is missing"),
        }
    }

    pub(super) fn end(&mut self) -> Result<(), Fault> {
        self.expect(part::END)
    }

    pub(super) fn double(&mut self) -> Result<f64, Fault> {
        self.expect(part::DOUBLE)?;
        self.0.array().map(f64::from_le_bytes)
    }

    pub(super) fn string(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        self.expect(part::STRING)?;
        self.0.string()
    }

    /// See [`Reader::text_of_elements`].
    pub(super) fn elements(&mut self) -> Result<Cow<'p, [u8]>, Fault> {
        self.expect(part::STRING)?;
        self.0.text_of_elements()
    }

    /// See [`Reader::spend`].
    pub(super) fn spend(
        &mut self,
        spend: impl FnOnce(&Budget) -> Result<(), BudgetExceeded>,
    ) -> Result<(), Fault> {
        self.0.spend(spend)
    }

    fn expect(&mut self, kind: u64) -> Result<(), Fault> {
        if self.0.length()? == kind { Ok(()) } else { Err("a part of another kind is missing") }
    }
}

/// Writes the parts of a value.
pub(super) struct PartWriter<'o>(&'o mut Vec<u8>);

impl PartWriter<'_> {
    /// Appends a value of this type, with the parts that `put` writes.
    pub(super) fn value(kind: Kind, out: &mut Vec<u8>, put: impl FnOnce(&mut PartWriter<'_>)) {
        let (_, version) = VERSIONS
            .into_iter()
            .find(|(known, _)| *known == kind)
            .expect("only types in VERSIONS are written");
        out.push(kind::MODULE);
        put_length(out, id(kind, version));
        put(&mut PartWriter(out));
        put_length(out, part::END);
    }

    pub(super) fn unsigned(&mut self, number: u64) {
        put_length(self.0, part::UNSIGNED);
        put_length(self.0, number);
    }

    pub(super) fn double(&mut self, number: f64) {
        put_length(self.0, part::DOUBLE);
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        put_length(self.0, part::STRING);
        put_string(self.0, bytes);
    }
}
