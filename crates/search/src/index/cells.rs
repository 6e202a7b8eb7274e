//! The indexed values of one record, in one allocation.
//!
//! Each field that the record has is its position, a length, and a *cell* of that many 32-bit words: the numbers of a
//! text's words in their order, of its tags or of its vectors, or the halves of its doubles.

use crate::geo::Point;

/// Stands between two texts of one field, so that no phrase spans them.
pub(crate) const GAP: u32 = u32::MAX;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Cells(Box<[u32]>);

impl Cells {
    /// Appends the cell of a field, after those of earlier fields.
    pub(super) fn append(cells: &mut Vec<u32>, position: usize, cell: &[u32]) {
        cells.extend([position as u32, cell.len() as u32]);
        cells.extend_from_slice(cell);
    }

    /// The positions of the fields, with their cells.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &[u32])> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let [position, len] = *rest.split_off(..2)? else { return None };
            Some((position as usize, rest.split_off(..len as usize)?))
        })
    }

    /// A field's cell; empty if the record lacks the field.
    #[inline]
    pub(crate) fn get(&self, position: usize) -> &[u32] {
        self.iter().find(|(of, _)| *of == position).map_or(&[], |(_, cell)| cell)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

impl From<Vec<u32>> for Cells {
    fn from(cells: Vec<u32>) -> Cells {
        Cells(cells.into())
    }
}

pub(super) fn of_numbers(numbers: impl Iterator<Item = f64>) -> Vec<u32> {
    numbers.map(f64::to_bits).flat_map(|bits| [(bits >> 32) as u32, bits as u32]).collect()
}

pub(crate) fn numbers(cell: &[u32]) -> impl Iterator<Item = f64> {
    cell.as_chunks().0.iter().map(|[high, low]| number(*high, *low))
}

pub(crate) fn points(cell: &[u32]) -> impl Iterator<Item = Point> {
    let point =
        |[a, b, c, d]: &[u32; 4]| Point { longitude: number(*a, *b), latitude: number(*c, *d) };
    cell.as_chunks().0.iter().map(point)
}

fn number(high: u32, low: u32) -> f64 {
    f64::from_bits(u64::from(high) << 32 | u64::from(low))
}

/// An integer that sorts like the number. Both zeros have the same, and so have all that are no number: the highest.
#[inline]
pub(crate) fn sortable(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    match number {
        _ if number.is_nan() => u64::MAX,
        _ if number < 0.0 => !bits,
        _ => bits | 1 << 63,
    }
}
