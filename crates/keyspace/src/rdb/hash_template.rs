//! Hashes without their field names, since Redis 8.10: many hashes with the same fields share a
//! template, which has the names. Payloads have the names of their only hash instead.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::hash::HashBuilder;
use super::kind;
use super::reader::Reader;
use crate::hash::Hash;
use crate::limits::Limits;
use crate::listpack::Listpack;
use crate::value::StringValue;
use crate::wire::Fault;

/// The forms of field names in a payload.
const NAMES_LISTPACK: u64 = 0;
const NAMES_STRINGS: u64 = 1;

/// The templates of a file, by their ids.
#[derive(Default)]
pub(super) struct Templates(BTreeMap<u64, Vec<Vec<u8>>>);

impl Templates {
    /// Reads a template.
    pub(super) fn read(&mut self, reader: &mut Reader<'_>) -> Result<(), Fault> {
        let id = reader.length()?;
        let names = names(reader)?;
        self.0.insert(id, names);
        Ok(())
    }

    /// Reads a hash that refers to a template.
    pub(super) fn hash(
        &self,
        kind: u8,
        reader: &mut Reader<'_>,
        limits: &Limits,
    ) -> Result<Hash, Fault> {
        if kind == kind::HASH_TEMPLATE_LISTPACK_REF {
            let (id, values) = values_of(&reader.elements()?)?;
            return hash(self.names(id)?, &values, limits);
        }
        let names = self.names(reader.length()?)?;
        hash(names, &strings(names.len(), reader)?, limits)
    }

    /// Skips the values of a hash that refers to a template.
    pub(super) fn skip(&self, reader: &mut Reader<'_>) -> Result<(), Fault> {
        let names = self.names(reader.length()?)?;
        names.iter().try_for_each(|_| reader.string().map(drop))
    }

    fn names(&self, id: u64) -> Result<&[Vec<u8>], Fault> {
        self.0.get(&id).map(Vec::as_slice).ok_or("a hash has an unknown template")
    }
}

/// Reads a hash of a payload.
pub(super) fn read(kind: u8, reader: &mut Reader<'_>, limits: &Limits) -> Result<Hash, Fault> {
    let names = own_names(reader)?;
    if kind == kind::HASH_TEMPLATE_LISTPACK {
        let (_, values) = values_of(&reader.elements()?)?;
        return hash(&names, &values, limits);
    }
    hash(&names, &strings(names.len(), reader)?, limits)
}

/// Skips a hash of a payload.
pub(super) fn skip_fields(kind: u8, reader: &mut Reader<'_>) -> Result<(), Fault> {
    let values = if kind == kind::HASH_TEMPLATE_LISTPACK { 1 } else { own_names(reader)?.len() };
    (0..values).try_for_each(|_| reader.string().map(drop))
}

fn own_names(reader: &mut Reader<'_>) -> Result<Vec<Vec<u8>>, Fault> {
    match reader.length()? {
        NAMES_LISTPACK => {
            let listpack = Listpack::from_bytes(&reader.elements()?)?;
            Ok(listpack.iter().map(|name| name.to_bytes().into_owned()).collect())
        }
        NAMES_STRINGS => names(reader),
        _ => Err("the field names of a hash have an unknown form"),
    }
}

fn names(reader: &mut Reader<'_>) -> Result<Vec<Vec<u8>>, Fault> {
    let count = reader.count()?;
    strings(count as usize, reader)
}

fn strings(count: usize, reader: &mut Reader<'_>) -> Result<Vec<Vec<u8>>, Fault> {
    (0..count).map(|_| reader.string().map(Cow::into_owned)).collect()
}

/// The elements of a listpack: the id of a template, and the values.
fn values_of(bytes: &[u8]) -> Result<(u64, Vec<Vec<u8>>), Fault> {
    let listpack = Listpack::from_bytes(bytes)?;
    let mut elements = listpack.iter();
    let Some(StringValue::Int(id @ 0..)) = elements.next() else {
        return Err("a hash has no template");
    };
    Ok((id as u64, elements.map(|value| value.to_bytes().into_owned()).collect()))
}

fn hash(names: &[Vec<u8>], values: &[Vec<u8>], limits: &Limits) -> Result<Hash, Fault> {
    if names.len() != values.len() {
        return Err("a hash has another number of values than of fields");
    }
    let mut fields = HashBuilder::new(limits);
    for (name, value) in names.iter().zip(values) {
        fields.push(name, value)?;
    }
    fields.finish()
}
