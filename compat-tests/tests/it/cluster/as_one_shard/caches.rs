//! Clients that cache do not learn how many shards there are.

use compat_tests::cluster::Cluster;

use super::{SINGLE_REDIS, ask, patient, tags};

#[test]
fn a_flush_of_all_shards_is_one_invalidation() {
    let cluster = Cluster::start(3, 1, SINGLE_REDIS);
    let (tags, mut writer) = (tags(&cluster), patient(&cluster, 0));
    let (mut reader, mut witness) = (patient(&cluster, 0), patient(&cluster, 0));
    for (client, mode) in [(&mut reader, ""), (&mut witness, " BCAST")] {
        ask(client, "HELLO 3");
        ask(client, &format!("CLIENT TRACKING ON{mode}"));
    }
    for round in 0..3 {
        // All shards have reported what came before once the witness has heard of these writes.
        let mut settle = |writer: &mut _| {
            for tag in &tags {
                let key = format!("{tag}{round}");
                ask(writer, &format!("SET {key} 1"));
                while !witness.reply().unwrap().to_string().contains(&key) {}
            }
        };
        settle(&mut writer);
        assert_eq!(ask(&mut reader, &format!("GET {}{round}", tags[round])).text(), "1");
        ask(&mut writer, "FLUSHALL");
        settle(&mut writer);
        assert!(reader.reply().unwrap().to_string().contains("invalidate"));
        assert_eq!(ask(&mut reader, "PING").text(), "PONG");
    }
}
