//! The classes of keyspace notifications: the letters of `notify-keyspace-events`.

/// One letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// `K`: published on the key's channel.
    Keyspace = 1,
    /// `E`: published on the event's channel.
    Keyevent = 1 << 1,
    /// `g`: generic commands, for keys of any type.
    Generic = 1 << 2,
    /// `$`.
    String = 1 << 3,
    /// `l`.
    List = 1 << 4,
    /// `s`.
    Set = 1 << 5,
    /// `h`.
    Hash = 1 << 6,
    /// `z`.
    SortedSet = 1 << 7,
    /// `x`: the key expired.
    Expired = 1 << 8,
    /// `e`: the key was evicted.
    Evicted = 1 << 9,
    /// `t`.
    Stream = 1 << 10,
    /// `d`: the types that Redis has in modules.
    Module = 1 << 11,
    /// `n`: the key is new.
    New = 1 << 12,
    /// `m`: a read did not find the key.
    Miss = 1 << 13,
    /// `o`: a command replaced the whole value.
    Overwritten = 1 << 14,
    /// `c`: it replaced the value by one of another type.
    TypeChanged = 1 << 15,
}

/// The letters in the order in which Redis prints them.
const LETTERS: [(char, Class); 16] = [
    ('g', Class::Generic),
    ('$', Class::String),
    ('l', Class::List),
    ('s', Class::Set),
    ('h', Class::Hash),
    ('z', Class::SortedSet),
    ('x', Class::Expired),
    ('e', Class::Evicted),
    ('t', Class::Stream),
    ('d', Class::Module),
    ('n', Class::New),
    ('o', Class::Overwritten),
    ('c', Class::TypeChanged),
    ('K', Class::Keyspace),
    ('E', Class::Keyevent),
    ('m', Class::Miss),
];

/// `A`: the first ten.
const ALL: u16 = (Class::Module as u16 * 2 - 1) & !(Class::Generic as u16 - 1);

/// A set of classes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Classes(pub u16);

impl Class {
    /// The class with this bit of [`Classes`].
    pub(crate) fn of_bit(bit: u16) -> Option<Class> {
        LETTERS.into_iter().map(|(_, class)| class).find(|class| *class as u16 == bit)
    }
}

impl Classes {
    /// Parses letters; `None` if one is invalid.
    pub fn parse(letters: &str) -> Option<Classes> {
        let mut bits = letters.chars().map(|letter| match letter {
            'A' => Some(ALL),
            letter => {
                let found = LETTERS.iter().find(|(known, _)| *known == letter);
                found.map(|(_, class)| *class as u16)
            }
        });
        bits.try_fold(0, |all, bits| Some(all | bits?)).map(Classes)
    }

    /// Whether the set has this class.
    #[inline]
    pub fn has(self, class: Class) -> bool {
        self.0 & class as u16 != 0
    }

    /// The classes to publish: none if neither `K` nor `E` selects a channel.
    pub fn published(self) -> Classes {
        let channels = self.has(Class::Keyspace) || self.has(Class::Keyevent);
        if channels { self } else { Classes(0) }
    }
}

impl std::fmt::Display for Classes {
    /// As Redis prints them: it omits `n`, `o` and `c` if there is an `A`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = self.0 & ALL == ALL;
        if all {
            f.write_str("A")?;
        }
        for (letter, class) in LETTERS {
            let is_omitted = matches!(class, Class::New | Class::Overwritten | Class::TypeChanged);
            let covered = all && (ALL & class as u16 != 0 || is_omitted);
            if self.has(class) && !covered {
                write!(f, "{letter}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_read_and_print_as_in_redis() {
        let cases = [
            ("", ""),
            ("KEA", "AKE"),
            ("Kg$lshzxetdE", "AKE"),
            ("mnKg", "gnKm"),
            ("AnKE", "AKE"),
            ("KEAocnm", "AKEm"),
            ("ocnKm$", "$nocKm"),
            ("zzK", "zK"),
        ];
        for (letters, printed) in cases {
            assert_eq!(Classes::parse(letters).unwrap().to_string(), printed, "{letters}");
        }
        assert_eq!(Classes::parse("KEq"), None);
        assert_eq!(Classes::parse("g$").unwrap().published(), Classes(0));
    }
}
