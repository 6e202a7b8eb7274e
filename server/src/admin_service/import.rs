//! The node's side of `ringfort admin import`: runs each command on the shard that owns its slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cluster::admin::proto::{ImportCommand, ImportRequest, ImportResponse};
use keyspace::command::{Coverage, Flags, Group, Run, Spec};
use keyspace::slot::slot_of;
use resp::{Protocol, ReplyDecoder, Value};
use shard::MESSAGE_BYTES_MAX;
use shard::{RunAs, Segment};
use tonic::Status;

use super::copies;
use crate::node::Node;

/// The commands of one shard, with their positions in the answer.
#[derive(Default)]
struct ShardCommands {
    segment: Box<Segment>,
    positions: Vec<usize>,
}

/// Runs the commands and returns their replies.
pub(super) async fn import(
    node: &Arc<Node>,
    request: &ImportRequest,
) -> Result<ImportResponse, Status> {
    let ImportRequest { commands, for_all_shards } = request;
    if let [only] = &commands[..]
        && let Some(reply) = transaction(node, only).await?
    {
        return Ok(ImportResponse { replies: vec![reply] });
    }
    let mut by_shard: BTreeMap<u32, ShardCommands> = BTreeMap::new();
    for (position, command) in commands.iter().enumerate() {
        let args: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
        let is_import = |spec: &Spec| spec.flags.has(Flags::INTERNAL.and(Flags::KEPT_REPLIES));
        let db = check(node, command.database, &args, is_import)?;
        let shard = by_shard.entry(node.router.owner(slot_of(args[1]))).or_default();
        shard.segment.request.write(db, &args, false);
        shard.positions.push(position);
    }
    for (position, command) in (commands.len()..).zip(for_all_shards) {
        let args: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
        let is_for_all = |spec: &Spec| {
            matches!(spec.coverage, Coverage::Scripts)
                || (spec.group == Group::Search && spec.flags.has(Flags::WRITE))
        };
        let db = check(node, command.database, &args, is_for_all)?;
        for shard in node.router.topology().shards() {
            let shard = by_shard.entry(shard.id).or_default();
            match keyspace::lookup(&args).is_some_and(|row| row.run.writes()) {
                true => shard.segment.request.write(db, &args, false),
                false => shard.segment.request.script(db, &args, false, RunAs(None)),
            }
            shard.positions.push(position);
        }
    }
    let run =
        by_shard.into_iter().map(async |(shard, ShardCommands { mut segment, positions })| {
            segment.request.protocol = Protocol::Resp3;
            (copies::execute(node, shard, segment).await.response.out.into_joined(), positions)
        });
    let mut replies = vec![Bytes::new(); commands.len() + for_all_shards.len()];
    for (out, positions) in futures::future::join_all(run).await {
        for (position, (reply, is_error)) in positions.into_iter().zip(split_replies(out)?) {
            if replies[position].is_empty() || is_error {
                replies[position] = reply;
            }
        }
    }
    if replies.iter().any(Bytes::is_empty) {
        return Err(Status::internal("a shard has not answered every command"));
    }
    Ok(ImportResponse { replies })
}

/// Runs a command if it is a transaction, which is alone in its request.
async fn transaction(node: &Node, command: &ImportCommand) -> Result<Option<Bytes>, Status> {
    let args: Vec<&[u8]> = command.args.iter().map(|arg| &arg[..]).collect();
    if !keyspace::lookup(&args).is_some_and(|row| matches!(row.run, Run::Draft(_))) {
        return Ok(None);
    }
    let db = check(node, command.database, &args, |spec| spec.flags.has(Flags::INTERNAL))?;
    let mut segment = Box::<Segment>::default();
    segment.request.protocol = Protocol::Resp3;
    segment.request.script(db, &args, false, RunAs(None));
    let segment = node.router.execute_on_any_slots(segment).await;
    Ok(Some(segment.response.out.into_joined().freeze()))
}

fn unfinished_upgrade() -> Status {
    Status::failed_precondition(
        "nodes of an older version may still be started: `ringfort admin upgrade --finish` ends that",
    )
}

/// The command's database, if it may run.
pub(super) fn check(
    node: &Node,
    database: u32,
    args: &[&[u8]],
    is_allowed: impl Fn(&Spec) -> bool,
) -> Result<u8, Status> {
    let row = keyspace::lookup(args).filter(|row| is_allowed(&row.spec));
    let row = row.filter(|row| row.spec.accepts(args.len()));
    let row = row.ok_or_else(|| Status::invalid_argument("not a command of an import"))?;
    if row.spec.is_too_new(args, node.shard.keyspace().level()) {
        return Err(unfinished_upgrade());
    }
    let db = u8::try_from(database).ok();
    db.filter(|db| *db < node.router.databases()).ok_or_else(|| {
        let (wanted, has) = (database, node.router.databases());
        Status::failed_precondition(format!(
            "there is no database {wanted}: the number of databases is {has}"
        ))
    })
}

/// Splits encoded replies, and tells which are errors.
fn split_replies(mut out: BytesMut) -> Result<Vec<(Bytes, bool)>, Status> {
    let all = out.clone().freeze();
    let (mut replies, mut begin) = (Vec::new(), 0);
    let mut decoder = ReplyDecoder::new(MESSAGE_BYTES_MAX);
    let broken = |_| Status::internal("a shard has sent a malformed reply");
    while let Some(reply) = decoder.decode(&mut out).map_err(broken)? {
        let end = all.len() - out.len();
        replies.push((all.slice(begin..end), matches!(reply, Value::Error(_))));
        begin = end;
    }
    Ok(replies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_split_where_they_end() {
        let out = BytesMut::from(&b"*2\r\n:1\r\n$1\r\na\r\n-ERR x\r\n_\r\n"[..]);
        let replies = split_replies(out).unwrap();
        let expected: [(&[u8], bool); 3] =
            [(b"*2\r\n:1\r\n$1\r\na\r\n", false), (b"-ERR x\r\n", true), (b"_\r\n", false)];
        assert!(replies.iter().map(|(reply, is_error)| (&reply[..], *is_error)).eq(expected));
    }
}
