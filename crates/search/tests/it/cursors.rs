//! The pages of a cursor.

use resp::Protocol;
use search::{CursorRequest, Cursors, Joined};

use crate::cluster::{Cluster, Fields, leaves, text};

#[test]
fn a_read_that_is_sent_again_skips_no_page_and_an_idle_cursor_ends() {
    let mut cluster = Cluster::new(3, "SCHEMA n NUMERIC");
    (0..5).for_each(|number| {
        cluster.put(&number.to_string(), Some(Fields::of([("n", text(number.to_string()))])))
    });
    let words = |line: &'static str| line.split(' ').map(str::as_bytes).collect::<Vec<_>>();
    let joined = cluster.join(&words("FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 2 MAXIDLE 100"));
    let Ok(Joined::Cursor(mut later)) = joined else { panic!("there are three pages") };
    (later.request.id, later.request.token) = (7, 1);
    assert_eq!(leaves(&later.reply(Protocol::Resp2)).join(" "), "2 n 0 n 1 7");
    let mut cursors = Cursors::default();
    let read = |cursors: &mut Cursors, token, now_ms| {
        let mut request = CursorRequest::parse(&words("FT.CURSOR READ i 7")).unwrap();
        request.token = token;
        let page = cursors
            .run(&request.encode(), now_ms, usize::MAX)
            .and_then(|page| request.reply(&page, Protocol::Resp2));
        leaves(&page.unwrap_or_else(Into::into)).join(" ")
    };
    cursors.run(&later.request.encode(), 0, usize::MAX).unwrap();
    for (token, page) in [
        (2, "2 n 2 n 3 7"),
        (2, "2 n 2 n 3 7"),
        (3, "1 n 4 0"),
        (3, "1 n 4 0"),
        (4, "-Cursor not found"),
    ] {
        assert_eq!(read(&mut cursors, token, 100), page);
    }
    let mut cursors = Cursors::default();
    cursors.run(&later.request.encode(), 0, usize::MAX).unwrap();
    assert_eq!(read(&mut cursors, 2, 101), "-Cursor not found");
    assert!(cursors.is_empty());
}
