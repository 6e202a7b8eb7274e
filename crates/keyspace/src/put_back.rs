//! The command that undoes a blocking pop, for one whose client has given up before the reply.

use resp::Value;

/// Where popped elements belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutBack {
    /// At the head of a list.
    Left,
    /// At the tail of a list.
    Right,
    /// In a sorted set, with their scores.
    Scored,
}

impl PutBack {
    /// The command that puts back the elements in a pop's reply; `None`: nothing was popped.
    pub fn command(self, reply: &Value) -> Option<Vec<Vec<u8>>> {
        let mut words = Vec::new();
        flatten(reply, &mut words);
        let (key, popped) = words.split_first().filter(|(_, popped)| !popped.is_empty())?;
        let start: &[&[u8]] = match self {
            PutBack::Left => &[b"LPUSH", key],
            PutBack::Right => &[b"RPUSH", key],
            // A member that was added again since has the newer score.
            PutBack::Scored => &[b"ZADD", key, b"NX"],
        };
        // Backwards, the first element that was popped is pushed last, and each score precedes its member.
        let start = start.iter().map(|word| word.to_vec());
        Some(start.chain(popped.iter().rev().cloned()).collect())
    }
}

/// Collects the strings and scores of a reply, whose arrays are at most three deep.
fn flatten(value: &Value, words: &mut Vec<Vec<u8>>) {
    match value {
        Value::Array(values) => values.iter().for_each(|value| flatten(value, words)),
        Value::Bulk(bytes) => words.push(bytes.to_vec()),
        Value::Double(score) => words.push(format!("{score:e}").into_bytes()),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use resp::ReplyDecoder;

    use crate::{Run, lookup};

    fn undo(line: &str, reply: &str) -> Option<String> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let Run::Block(block) = lookup(&args).unwrap().run else { panic!("{line} does not block") };
        let mut reply = reply.replace(' ', "\r\n").as_str().into();
        let reply = ReplyDecoder::new(1024).decode(&mut reply).unwrap().unwrap();
        let command = block.put_back?(&args).command(&reply)?;
        Some(String::from_utf8(command.join(&b' ')).unwrap())
    }

    #[test]
    fn popped_elements_return_to_where_they_were() {
        for (line, reply, command) in [
            ("blpop a q 0", "*2 $1 q $1 x ", "LPUSH q x"),
            ("brpop q 0", "*2 $1 q $1 x ", "RPUSH q x"),
            ("blmpop 0 1 q left count 2", "*2 $1 q *2 $1 x $1 y ", "LPUSH q y x"),
            ("blmpop 0 1 q RIGHT", "*2 $1 q *1 $1 x ", "RPUSH q x"),
            ("bzpopmin z 0", "*3 $1 z $1 x $3 1.5 ", "ZADD z NX 1.5 x"),
            ("bzpopmax z 0", "*3 $1 z $1 x ,-inf ", "ZADD z NX -inf x"),
            (
                "bzmpop 0 1 z min count 2",
                "*2 $1 z *2 *2 $1 x ,0.1 *2 $1 y ,2 ",
                "ZADD z NX 2e0 y 1e-1 x",
            ),
        ] {
            assert_eq!(undo(line, reply).as_deref(), Some(command), "{line}");
        }
    }

    #[test]
    fn nothing_is_put_back_unless_it_was_removed() {
        assert_eq!(undo("blpop q 1", "*-1 "), None);
        assert_eq!(undo("blpop q 1", "-WRONGTYPE "), None);
        assert_eq!(undo("blmove q busy left right 0", "$1 x "), None);
    }
}
