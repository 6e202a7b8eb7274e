//! The arguments of commands, as `COMMAND DOCS` describes them.

/// One argument, as `COMMAND DOCS` describes it. Tests also generate random calls from it.
#[derive(Clone, Copy, Debug)]
pub struct Arg {
    /// The argument's name.
    pub name: &'static str,
    /// What it is.
    pub kind: ArgKind,
    /// The keyword before it, if any (`EX` in `EX seconds`).
    pub token: Option<&'static str>,
    /// May be left out.
    pub optional: bool,
    /// May be repeated.
    pub multiple: bool,
    /// The keyword is repeated with it (`GET a GET b`).
    pub multiple_token: bool,
}

/// The kinds of [`Arg`].
#[derive(Clone, Copy, Debug)]
pub enum ArgKind {
    /// A key.
    Key,
    /// Any bytes.
    String,
    /// A 64-bit integer.
    Integer,
    /// A double.
    Double,
    /// A glob.
    Pattern,
    /// A Unix time.
    UnixTime,
    /// Only the token itself.
    PureToken,
    /// Exactly one of these.
    OneOf(&'static [Arg]),
    /// All of these, in order.
    Block(&'static [Arg]),
}

impl Arg {
    /// An argument that must be given, once, without a keyword.
    pub const fn new(name: &'static str, kind: ArgKind) -> Arg {
        Arg { name, kind, token: None, optional: false, multiple: false, multiple_token: false }
    }

    /// A key.
    pub const fn key(name: &'static str) -> Arg {
        Arg::new(name, ArgKind::Key)
    }

    /// A keyword without a value. It is mandatory unless it is made optional or is part of
    /// something optional.
    pub const fn keyword(name: &'static str, token: &'static str) -> Arg {
        Arg::new(name, ArgKind::PureToken).after(token)
    }

    /// The same argument, after a keyword.
    pub const fn after(self, token: &'static str) -> Arg {
        Arg { token: Some(token), ..self }
    }

    /// The same argument, which may be left out.
    pub const fn optional(self) -> Arg {
        Arg { optional: true, ..self }
    }

    /// The same argument, which may be repeated.
    pub const fn multiple(self) -> Arg {
        Arg { multiple: true, ..self }
    }

    /// The same argument, which may be repeated together with its keyword.
    pub const fn multiple_token(self) -> Arg {
        Arg { multiple: true, multiple_token: true, ..self }
    }
}
