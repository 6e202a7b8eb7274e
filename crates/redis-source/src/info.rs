//! The reply of INFO.

/// The value of a field, such as `role`.
pub(crate) fn field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim_end)
}

/// A field that is a number.
pub(crate) fn number(info: &str, name: &str) -> Option<u64> {
    field(info, name)?.parse().ok()
}

/// The numbers of the databases that have keys, and how many.
pub(crate) fn databases(info: &str) -> impl Iterator<Item = (u32, u64)> {
    info.lines().filter_map(|line| {
        let (database, keys) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((database.parse().ok()?, keys.split(',').next()?.trim_end().parse().ok()?))
    })
}
