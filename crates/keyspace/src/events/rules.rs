//! The rules that derive keyspace notifications from a write. Each command's row has one.

use resp::Reply;

use super::Class;
use super::notify::Notifier;
use crate::command::Args;

/// Sends the notifications of a command that has returned this reply.
type Notify = fn(&mut Notifier<'_, '_, '_>, &Reply<'_>);

/// The keyspace notifications of a command. Events of expired and of missing keys are sent before them,
/// and need no rule.
#[derive(Clone, Copy, Debug)]
pub struct Events(pub(super) Rule);

#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    None,
    Change(Class, fn(Args<'_>) -> &'static str),
    Store(Class, &'static str, Destination),
    Changed(Notify),
    Always(Notify),
}

/// The key in which a command stores its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    FirstKey,
    LastKey,
}

impl Events {
    /// No events, as for reads.
    pub const NONE: Events = Events(Rule::None);

    /// DEL, UNLINK and GETDEL: `del` for each deleted key.
    pub(crate) const DELETED: Events =
        Events(Rule::Changed(|notifier, _| notifier.notify_deleted("del", Class::Generic)));

    /// Only `new`, if the command created the first key, as for the commands of Redis' modules.
    pub(crate) const CREATED: Events = Events(Rule::Changed(|notifier, _| notifier.notify_new()));

    /// An event for the first key, if it changed, and `del` if it was deleted. The arguments determine the event.
    pub(crate) const fn change(class: Class, event: fn(Args<'_>) -> &'static str) -> Events {
        Events(Rule::Change(class, event))
    }

    /// An event for the key where the command stores its result, or `del` if the result is empty.
    pub(crate) const fn store(class: Class, event: &'static str, at: Destination) -> Events {
        Events(Rule::Store(class, event, at))
    }

    /// The events that this function sends. It is called only if the command changed anything.
    pub(crate) const fn changed(notify: Notify) -> Events {
        Events(Rule::Changed(notify))
    }

    /// The events that this function sends. It is called even if the command changed nothing.
    pub(crate) const fn always(notify: Notify) -> Events {
        Events(Rule::Always(notify))
    }
}
