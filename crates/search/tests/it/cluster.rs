//! Shards in memory, with one index.

use std::collections::BTreeMap;
use std::sync::Arc;

use resp::{Protocol, Reply};
use search::{
    Budget, Datum, Definition, Definitions, Index, Joined, Part, Record, Request, Round, Source,
    Store, View,
};

/// A record: the values at each path.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(pub(crate) BTreeMap<&'static str, Datum<'static>>);

pub(crate) fn text(bytes: impl Into<Vec<u8>>) -> Datum<'static> {
    Datum::Text(bytes.into().into())
}

impl Fields {
    pub(crate) fn of<const N: usize>(fields: [(&'static str, Datum<'static>); N]) -> Fields {
        Fields(fields.into())
    }
}

impl Record for Fields {
    fn select(&self, path: &[u8]) -> Vec<Datum<'_>> {
        Vec::from_iter(self.0.get(&*String::from_utf8_lossy(path)).cloned())
    }

    fn print(
        &self,
        path: &[u8],
        _: bool,
        _: &mut dyn FnMut(usize) -> search::Result<()>,
    ) -> search::Result<Option<Vec<u8>>> {
        Ok(self.select(path).first().map(|first| format!("{first:?}").into()))
    }

    fn each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for (name, value) in &self.0 {
            let Datum::Text(value) = value else { panic!("a hash has texts") };
            visit(name.as_bytes(), value);
        }
    }

    fn bytes(&self) -> usize {
        100
    }

    fn expires_ms(&self) -> Option<u64> {
        None
    }
}

pub(crate) struct Cluster {
    pub(crate) shards: Vec<Index>,
    pub(crate) records: BTreeMap<String, Fields>,
}

impl Store for Cluster {
    fn get(&self, key: &[u8]) -> search::Result<Box<dyn Record + '_>> {
        Ok(Box::new(self.records[&*String::from_utf8_lossy(key)].clone()))
    }
}

impl Cluster {
    pub(crate) fn new(shards: usize, schema: &str) -> Cluster {
        let words: Vec<&[u8]> = schema.split_whitespace().map(str::as_bytes).collect();
        let definition = Arc::new(Definition::parse(&words).expect("a valid schema"));
        Cluster {
            shards: (0..shards).map(|_| Index::new(definition.clone())).collect(),
            records: BTreeMap::new(),
        }
    }

    pub(crate) fn put(&mut self, key: &str, record: Option<Fields>) {
        let shard = key.bytes().map(usize::from).sum::<usize>() % self.shards.len();
        self.shards[shard].put(
            (key.as_bytes(), shard as u16),
            record.as_ref().map(|it| it as &dyn Record),
            &mut |_| true,
        );
        match record {
            Some(record) => self.records.insert(key.into(), record),
            None => self.records.remove(key),
        };
    }

    /// Makes up to so many steps on each graph.
    pub(crate) fn link(&mut self, steps: usize) {
        for index in &mut self.shards {
            for _ in 0..steps {
                let Some(change) = index.plan_graph() else { break };
                index.change_graph(change);
            }
        }
    }

    /// Runs a command's rounds, with every message encoded.
    pub(crate) fn join(&self, args: &[&[u8]]) -> search::Result<Joined> {
        let (request, mut round) = (Request::parse(args)?, Round::new(self.shards.len() > 1));
        loop {
            let part = |index| {
                let views = [View::new(index, self)];
                let source = Source {
                    definitions: &Definitions::default(),
                    name: b"i",
                    views: &views,
                    unscanned_slots: 0,
                };
                Part::decode(
                    &search::answer(
                        &request,
                        &Round::decode(&round.encode())?,
                        &source,
                        &Budget::full(),
                    )?
                    .encode(),
                )
            };
            let parts = self.shards.iter().map(part).collect::<search::Result<_>>()?;
            match search::join(
                &request,
                (&round, parts),
                Protocol::Resp2,
                &|_| true,
                &Budget::full(),
            )? {
                Joined::Again(next) => round = next,
                last => return Ok(last),
            }
        }
    }

    /// Runs `command i query options`, with `$v` as a parameter. Returns the leaves of the reply.
    pub(crate) fn run(
        &self,
        command: &str,
        query: &str,
        options: &str,
        vector: &[u8],
    ) -> Vec<String> {
        let mut args: Vec<&[u8]> = vec![command.as_bytes(), b"i"];
        args.extend((command == "FT.HYBRID").then_some(&b"SEARCH"[..]));
        args.push(query.as_bytes());
        args.extend(options.split_whitespace().map(str::as_bytes).chain([
            b"PARAMS",
            &b"2"[..],
            b"v",
            vector,
        ]));
        match self.join(&args) {
            Ok(Joined::Reply(reply)) => leaves(&reply),
            Ok(_) => panic!("it has no cursor"),
            Err(error) => leaves(&error.into()),
        }
    }

    pub(crate) fn search(&self, query: &str, options: &str) -> Vec<String> {
        self.run("FT.SEARCH", query, options, b"")
    }
}

pub(crate) fn leaves(reply: &Reply<'_>) -> Vec<String> {
    vec![match reply {
        Reply::Array(items) => return items.iter().flat_map(leaves).collect(),
        Reply::Map(pairs) => {
            return pairs.iter().flat_map(|(name, value)| [name, value]).flat_map(leaves).collect();
        }
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Status(text) => text.to_string(),
        Reply::Error(text) => format!("-{text}"),
        other => format!("{other:?}"),
    }]
}

pub(crate) fn blob(numbers: &[f32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}
