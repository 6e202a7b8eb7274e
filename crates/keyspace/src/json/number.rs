//! Arithmetic: JSON.NUMINCRBY, JSON.NUMMULTBY, JSON.NUMPOWBY.

use resp::Reply;

use super::matches::{Effect, change_each, path_of_existing};
use super::node::Node;
use super::print::{self, Printer};
use super::{JSON, KEY, PATH, parse};
use crate::access::Txn;
use crate::argument::{Answer, into_reply};
use crate::command::{
    AccessRule, Arg, ArgKind, Args, Command, DataCopy, Flags, KeyAccess, Run, Spec,
};
use crate::events::{Class, Events};
use crate::psync::Repeat;

pub(super) const NUMINCRBY: Command = Command {
    spec: Spec {
        name: "json.numincrby",
        since: "1.0.0",
        complexity: "O(N) for N values selected, or in the document if the path searches it",
        summary: "Adds a number to the numbers at a path.",
        arity: 4,
        flags: Flags::WRITE,
        args: &[KEY, PATH, Arg::new("value", ArgKind::Double)],
        access: AccessRule::All(KeyAccess::Modifies),
        events: Events::change(Class::Module, |_| "json.numincrby"),
        copy: Some(DataCopy { applies: |args| may_select_several(args[2]), bytes: |_, _| None }),
        ..JSON
    },
    run: Run::Write(|txn, args| into_reply(calculate(txn, args, Operation::Add))),
};

fn may_select_several(path: &[u8]) -> bool {
    path.iter().any(|byte| b"*?:,".contains(byte)) || path.windows(2).any(|pair| pair == b"..")
}

pub(super) const NUMMULTBY: Command = Command {
    spec: Spec {
        name: "json.nummultby",
        summary: "Multiplies the numbers at a path by a number.",
        events: Events::change(Class::Module, |_| "json.nummultby"),
        ..NUMINCRBY.spec
    },
    run: Run::Write(|txn, args| into_reply(calculate(txn, args, Operation::Multiply))),
};

pub(super) const NUMPOWBY: Command = Command {
    spec: Spec {
        name: "json.numpowby",
        summary: "Raises the numbers at a path to a power.",
        events: Events::change(Class::Module, |_| "json.numpowby"),
        repeat: Repeat::By(super::repeat::power),
        ..NUMINCRBY.spec
    },
    run: Run::Write(|txn, args| into_reply(calculate(txn, args, Operation::Power))),
};

#[derive(Clone, Copy)]
enum Operation {
    Add,
    Multiply,
    Power,
}

fn calculate(txn: &mut Txn<'_>, args: Args<'_>, operation: Operation) -> Answer<'static> {
    let path = path_of_existing(txn, args[1], Some(&args[2]))?;
    parse::spend_temporary(txn.budget(), args[3])?;
    // Redis reads the argument only once it has found a number.
    let mut operand = None;
    let results = change_each(txn, args[1], &path, Effect::Replaces, |mut place| {
        if place.node().as_double().is_none() {
            return Ok(None);
        }
        let by = match &operand {
            Some(by) => by,
            None => operand.insert(read_number(args[3])?),
        };
        let result = operation.apply(place.node(), by);
        let result = result.ok_or(Reply::error("ERR result is not a number"))?;
        place.replace(result.clone());
        Ok(Some(result))
    })?;
    let resp2 = if path.is_legacy {
        match results.iter().flatten().next_back() {
            Some(last) => Reply::Bulk(print::text(last)?.into()),
            None => path.missing(" or does not contains a number"),
        }
    } else {
        let mut printer = Printer::default();
        printer.array(results.iter().map(|result| result.as_ref().unwrap_or(&Node::Null)))?;
        Reply::Bulk(printer.finish().into())
    };
    let resp3 = results.into_iter().map(|result| match result {
        None => Reply::Null,
        Some(Node::Integer(number)) => Reply::Integer(number),
        Some(number) => number.as_double().map_or(Reply::Null, Reply::Double),
    });
    Ok(Reply::by_protocol(resp2, Reply::Array(resp3.collect())))
}

fn read_number(argument: &[u8]) -> Result<Node, Reply<'static>> {
    let number = parse::whole_value(argument)?;
    match number.as_double() {
        Some(_) => Ok(number),
        None => Err(Reply::error("bad input number")),
    }
}

impl Operation {
    /// The result; `None` if it is infinite or not a number. As in Redis, integers wrap around.
    fn apply(self, number: &Node, by: &Node) -> Option<Node> {
        if let (Node::Integer(number), Node::Integer(by)) = (number, by) {
            return Some(Node::Integer(match self {
                Operation::Add => number.wrapping_add(*by),
                Operation::Multiply => number.wrapping_mul(*by),
                Operation::Power => number.wrapping_pow(*by as u32),
            }));
        }
        let (number, by) = (number.as_double()?, by.as_double()?);
        let result = match self {
            Operation::Add => number + by,
            Operation::Multiply => number * by,
            // The standard library's result depends on the platform, and replicas must agree.
            Operation::Power => libm::pow(number, by),
        };
        result.is_finite().then_some(Node::Double(result))
    }
}
