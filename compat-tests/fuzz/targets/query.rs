//! A command of search, whose arguments are separated by line feeds: its parsers, and what it then does on a small
//! index. The input is also read as the definition of an index, and as a message of another node.

use std::sync::Arc;

use resp::Protocol;
use search::{
    Budget, Cursors, Datum, Definition, Definitions, Index, Joined, Part, Record, Request, Round,
    Source, Store, View,
};

/// Valid inputs.
pub(crate) const SEEDS: &[&str] = &[
    "FT.SEARCH\ni\n(@t:\"red boat\" | -sa* ~%%sail%%)=>{$weight: 2} @g:{a\\ b|*ak} @n:[(1 +inf]\nWITHSCORES\nHIGHLIGHT",
    "FT.SEARCH\ni\n(red boat)=>{$slop:1; $inorder:true} | w'b?a*' | @n>=-$k | ismissing(@g) | @p:[1 2 3 km]\nDIALECT\n2\nPARAMS\n2\nk\n2\nSCORER\nTFIDF\nSORTBY\nt\nDESC",
    "FT.SEARCH\ni\n@v:[VECTOR_RANGE 9e9 $v]=>{$YIELD_DISTANCE_AS: r}=>[KNN 2 @v $v EF_RUNTIME 3 AS d]\nDIALECT\n3\nPARAMS\n2\nv\nab\nRETURN\n3\nd\nAS\ne\nLIMIT\n1\n2",
    "FT.AGGREGATE\ni\n*\nLOAD\n2\n@t\n@__key\nAPPLY\nformat('%s',substr(@t,-3,2))==timefmt(@n*1e9,'%c')||geodistance(@p,1,2)%3^2\nAS\nx\nFILTER\n!exists(@x)||year(@n)\nSORTBY\n2\n@x\nDESC\nMAX\n2",
    "FT.AGGREGATE\ni\nred\nADDSCORES\nAPPLY\nsplit(@g)\nAS\ns\nGROUPBY\n1\n@s\nREDUCE\nQUANTILE\n2\n@n\n0.5\nREDUCE\nFIRST_VALUE\n4\n@t\nBY\n@n\nDESC\nREDUCE\nRANDOM_SAMPLE\n2\n@n\n2\nLIMIT\n0\n5\nWITHCURSOR\nCOUNT\n1",
    "FT.HYBRID\ni\nSEARCH\nboat\nYIELD_SCORE_AS\ns\nVSIM\n@v\nab\nKNN\n2\nK\n2\nFILTER\n@n:[0 5]\nCOMBINE\nRRF\n4\nWINDOW\n2\nCONSTANT\n1\nLOAD\n*",
    "ON\nHASH\nPREFIX\n1\nk\nFILTER\n@n>1\nSTOPWORDS\n1\nred\nSCHEMA\nt\nAS\nu\nTEXT\nWEIGHT\n2\nSORTABLE\ng\nTAG\nSEPARATOR\n;\nv\nVECTOR\nHNSW\n8\nTYPE\nFLOAT16\nDIM\n1\nDISTANCE_METRIC\nCOSINE\nM\n2",
];

const SCHEMA: &str = "SCHEMA t TEXT INDEXEMPTY g TAG INDEXMISSING n NUMERIC p GEO v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC IP";

const FIELDS: [&str; 5] = ["t", "g", "n", "p", "v"];
const RECORDS: [[&str; 5]; 3] = [
    ["red boat sailing", "oak,a b", "1", "1,2", "ab"],
    ["the boats, red\\-x", "elm", "2.5", "-170,80", "zz"],
    ["", "", "inf", "0,0", "\0\0"],
];

/// A record by its position, or the store of all.
struct Stored(usize);

impl Record for Stored {
    fn select(&self, path: &[u8]) -> Vec<Datum<'_>> {
        let field = FIELDS.iter().position(|name| name.as_bytes() == path);
        Vec::from_iter(field.map(|field| Datum::Text(RECORDS[self.0][field].as_bytes().into())))
    }

    fn each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        FIELDS
            .iter()
            .zip(RECORDS[self.0])
            .for_each(|(name, value)| visit(name.as_bytes(), value.as_bytes()));
    }

    fn bytes(&self) -> usize {
        0
    }

    fn expires_ms(&self) -> Option<u64> {
        None
    }
}

impl Store for Stored {
    fn get(&self, key: &[u8]) -> search::Result<Box<dyn Record + '_>> {
        Ok(Box::new(Stored(key[0].into())))
    }
}

fn index(arguments: &[&[u8]]) -> Option<Index> {
    let mut index = Index::new(Arc::new(Definition::parse(arguments).ok()?));
    (0..RECORDS.len())
        .for_each(|record| index.put((&[record as u8], 0), Some(&Stored(record)), &mut |_| true));
    while let Some(change) = index.plan_graph() {
        index.change_graph(change);
    }
    Some(index)
}

/// Returns whether the input is a valid command or definition.
pub(crate) fn run(input: &[u8]) -> bool {
    let _ = (
        Part::decode(input),
        Definitions::decode(input),
        Cursors::default().run(input, 0, usize::MAX),
    );
    let args: Vec<&[u8]> = input.split(|byte| *byte == b'\n').collect();
    index(&args).is_some() || search(&args).is_ok()
}

fn search(args: &[&[u8]]) -> search::Result<()> {
    let (request, mut round) = (Request::parse(args)?, Round::new(true));
    let index = index(&SCHEMA.split(' ').map(str::as_bytes).collect::<Vec<_>>())
        .expect("the schema is valid");
    let views = [View::new(&index, &Stored(0))];
    let source = Source {
        definitions: &Definitions::default(),
        name: b"i",
        views: &views,
        unscanned_slots: 0,
    };
    loop {
        let part = search::answer(&request, &round, &source, &Budget::quick())?;
        let sent = Part::decode(&part.encode()).expect("it was just encoded");
        match search::join(
            &request,
            (&round, vec![part, sent]),
            Protocol::Resp3,
            &|_| true,
            &Budget::quick(),
        )? {
            Joined::Again(next) => round = next,
            Joined::Reply(_) | Joined::Cursor(_) => return Ok(()),
        }
    }
}
