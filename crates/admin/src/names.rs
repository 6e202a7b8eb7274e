//! A list of names to print, of which there may be millions.

/// Names that are kept and printed; the others are only counted. Fits on a screen or two.
const NAMES_MAX: usize = 50;

/// The first names, and the number of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NameList {
    first: Vec<String>,
    count: u64,
}

impl NameList {
    pub(super) fn push(&mut self, name: String) {
        self.count += 1;
        if self.first.len() < NAMES_MAX {
            self.first.push(name);
        }
    }

    pub(super) fn first(&self) -> &[String] {
        &self.first
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Adds the names of another list.
    pub(super) fn add(&mut self, other: NameList) {
        let kept = other.first.len() as u64;
        other.first.into_iter().for_each(|name| self.push(name));
        self.count += other.count - kept;
    }

    /// Prints a line for each name.
    pub(super) fn print(&self, before: &str) {
        self.first.iter().for_each(|name| println!("  {before}{name}"));
        match self.count - self.first.len() as u64 {
            0 => {}
            more => println!("  and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_names_are_counted_and_the_first_are_kept() {
        let (mut one, mut all) = (NameList::default(), NameList::default());
        (0..NAMES_MAX + 3).for_each(|name| one.push(name.to_string()));
        all.push("first".into());
        all.add(one);
        assert_eq!((all.first().len(), all.count()), (NAMES_MAX, NAMES_MAX as u64 + 4));
    }
}
