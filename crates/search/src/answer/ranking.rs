//! The first matches by a number, or by their keys. This is the loop of most queries, so it touches little memory.

use super::load::Getter;
use super::matched::Matched;
use crate::index;
use crate::part::Order;
use crate::top::Top;

/// A match, with what decides nearly all comparisons.
struct Place {
    /// Sorts like its rank, and then like the beginning of its key.
    order: (u64, u64),
    view: usize,
    /// Its position among the matches of that view.
    position: usize,
}

/// The views and positions of the first `count` matches. `None`: the index does not have what they are sorted by.
pub(super) fn first(
    matched: &Matched<'_>,
    (order, sort): (Order, Option<&Getter>),
    count: usize,
) -> Option<impl Iterator<Item = (usize, usize)>> {
    let field = match order {
        Order::Sort(_) => {
            sort?.indexed_number(&matched.views[0].evaluation.view.index.definition)?
        }
        Order::Key | Order::Score | Order::Distance => 0,
    };
    let key = |place: &Place| matched.views[place.view].entry(place.position).key();
    let mut first = Top::new(count, |one: &Place, other: &Place| {
        one.order.cmp(&other.order).then_with(|| key(one).cmp(key(other)))
    });
    for (view, matches) in matched.views.iter().enumerate() {
        for position in 0..matches.ids.len() {
            let entry = matches.entry(position);
            let rank = match order {
                Order::Key => 0,
                Order::Score => !index::sortable(matches.score(position)),
                Order::Distance => index::sortable(matches.distance(position)),
                Order::Sort(is_descending) => {
                    let number = index::numbers(entry.cells.get(field)).next();
                    number.map_or(u64::MAX, |it| {
                        index::sortable(if is_descending { -it } else { it })
                    })
                }
            };
            first.push(Place { order: (rank, entry.key_start), view, position }, drop);
        }
    }
    Some(first.finish().into_iter().map(|place| (place.view, place.position)))
}
