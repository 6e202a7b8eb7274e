//! Data folders of nodes with files that are copied, moved or damaged.

use std::fs;
use std::process::Command;

use compat_tests::cluster::Cluster;
use compat_tests::process::Process;
use compat_tests::standalone::{Standalone, admin, program};
use compat_tests::{disk, http, ports, wait};

use super::{LIMIT, insist, metric, try_call};

/// Three nodes with one key, of which the last is down.
fn cluster() -> Cluster {
    let mut cluster = Cluster::start(1, 3, &["redirect=forward"]);
    insist(cluster.nodes[0].port, "SET stored yes");
    cluster.wait_until_replicas_agree();
    wait::until_true("the node record", LIMIT, || {
        !cluster.nodes[2].data_dir.join("foundings").exists()
    });
    cluster.kill_node(2);
    cluster
}

#[test]
fn a_copy_of_a_node_is_refused_with_the_reason() {
    let (mut cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let (original, port) = (cluster.nodes[2].data_dir.clone(), ports::free());
    disk::copy(&original, &dir.path().join("data"));
    let file = fs::read_to_string(original.with_file_name("node-2.toml")).unwrap();
    let tables = &file[file.find("[settings]").unwrap()..];
    let config = dir.path().join("copy.toml");
    fs::write(&config, format!("listen = \"127.0.0.1:{port}\"\ndata-dir = \"data\"\n{tables}"))
        .unwrap();
    let mut copy = Process::start(
        "copy",
        Command::new(program()).args(["serve", "--config"]).arg(config),
        dir.path(),
    );
    wait::until_true("the copy to wait", LIMIT, || is_waiting(port));

    cluster.start_node(2);
    wait::until("the copy to end", LIMIT, || copy.exit_status());
    assert!(copy.log().contains("this is a copy of node 3"), "{}", copy.log());
    cluster.kill_node(0);
    assert_eq!(insist(cluster.nodes[2].port, "GET stored"), "yes", "the original still votes");
}

#[test]
#[ignore = "cargo xtask test"]
fn an_image_of_a_node_that_has_left_cannot_flush_its_cluster() {
    let (mut cluster, image) = (cluster(), tempfile::tempdir().unwrap());
    let (dir, image) = (cluster.nodes[2].data_dir.clone(), image.path().join("data"));
    disk::copy(&dir, &image);
    cluster.start_node(2);
    cluster.wait_for_node(2);
    let (is_ok, said) = cluster.admin(&["remove-replica", "3"]);
    assert!(is_ok, "{said}");
    cluster.kill_node(2);
    // Within the same folder, so that the node cannot notice.
    disk::files(&dir).into_iter().for_each(|file| fs::remove_file(file).unwrap());
    disk::copy(&image.join("."), &dir);
    cluster.start_node(2);
    let reply = wait::until("a reply", LIMIT, || try_call(cluster.nodes[2].port, "FLUSHALL"));
    assert!(reply.is_error(), "{reply}");
    assert_eq!(insist(cluster.nodes[0].port, "GET stored"), "yes");
}

fn is_waiting(port: u16) -> bool {
    http::get(port, "/readyz").is_some_and(|answer| answer.contains("copied or moved"))
}

#[test]
fn a_copy_at_its_originals_address_forms_no_quorum_with_one_replica() {
    let mut cluster = cluster();
    let (dir, port) = (cluster.nodes[2].data_dir.clone(), cluster.nodes[2].port);
    cluster.kill_node(0);
    fs::rename(&dir, dir.with_extension("original")).unwrap();
    disk::copy(&dir.with_extension("original"), &dir);
    cluster.start_node(2);
    wait::until_true("the copy to wait", LIMIT, || is_waiting(port));
    assert!(cluster.client(1).call(&["SET", "other", "1"]).is_error());

    cluster.start_node(0);
    cluster.wait_for_node(2);
    cluster.kill_node(1);
    assert_eq!(insist(port, "GET stored"), "yes", "it counts once both have accepted it");
}

#[test]
fn a_flipped_bit_in_a_nodes_state_does_not_look_like_a_second_cluster() {
    let mut cluster = cluster();
    let file = cluster.nodes[2].data_dir.join("node");
    let mut bytes = fs::read(&file).unwrap();
    let before = r#""foundings":{"0":"#;
    let at = String::from_utf8_lossy(&bytes).find(before).unwrap() + before.len() + 5;
    bytes[at] ^= 1;
    fs::write(&file, &bytes).unwrap();
    cluster.start_node(2);
    cluster.wait_for_node(2);
    assert!(cluster.log(2).contains("node was damaged, and is repaired"));

    cluster.kill_node(2);
    let second = at + bytes.len() / 2;
    bytes[second] ^= 1;
    fs::write(&file, &bytes).unwrap();
    for reason in ["node is damaged", "node is missing"] {
        cluster.start_node(2);
        wait::until_true("the node to refuse", LIMIT, || cluster.has_ended(2));
        assert!(cluster.log(2).contains(reason), "{}", cluster.log(2));
        let _ = fs::remove_file(&file);
    }
    assert_eq!(metric(cluster.nodes[0].port, "ringfort_foreign_nodes"), Some(0.0));
    let (rescue, dir) = (Standalone::start(&[]), cluster.nodes[2].data_dir.display().to_string());
    let (is_ok, said) = admin(rescue.port, &["restore", &dir, "--spool", &format!("{dir}/..")]);
    assert!(is_ok, "{said}");
    assert_eq!(insist(rescue.port, "GET stored"), "yes");
}

#[test]
fn an_interrupted_restore_leaves_no_copy_of_the_data() {
    let (mut source, target, spool) =
        (Standalone::start(&[]), Standalone::start(&[]), tempfile::tempdir().unwrap());
    source.process.kill();
    // Reading the record blocks on this pipe.
    let record = source.data_dir().join("node");
    let _ = fs::remove_file(&record);
    assert!(Command::new("mkfifo").arg(&record).status().unwrap().success());
    let mut command = Command::new(program());
    command
        .args(["admin", "--node", &target.port.to_string(), "restore"])
        .arg(source.data_dir())
        .current_dir(&spool);
    let mut restore = Process::start("restore", &mut command, &source.data_dir());
    let _writer = fs::File::options().write(true).open(record).unwrap();
    assert_eq!(fs::read_dir(&spool).unwrap().count(), 1);
    assert!(!restore.terminate().success());
    assert_eq!(fs::read_dir(&spool).unwrap().count(), 0);
}

#[test]
fn a_copy_whose_log_is_cut_short_is_not_restored_as_if_it_were_whole() {
    let (mut source, target) = (Standalone::start(&[]), Standalone::start(&[]));
    for line in ["SET first 1", "SET cut-here 2", "SET last 3"] {
        insist(source.port, line);
    }
    source.process.kill();
    for file in disk::files(&source.data_dir().join("log")) {
        let bytes = fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(8).position(|some| some == b"cut-here") {
            fs::write(file, &bytes[..at]).unwrap();
        }
    }
    let dir = source.data_dir().display().to_string();
    let words = ["restore", &dir, "--spool", &format!("{dir}/.."), "--partial"];
    let (is_ok, said) = admin(target.port, &words[..4]);
    assert!(!is_ok && said.contains("is cut short"), "{said}");
    let (is_ok, said) = admin(target.port, &words);
    assert!(is_ok, "{said}");
    assert_eq!(insist(target.port, "DBSIZE"), "1");
}

#[test]
fn a_node_does_not_take_a_log_that_was_cut_short_for_a_crash() {
    for is_stopped in [true, false] {
        let mut node = Standalone::start(&[]);
        insist(node.port, "SET cut-here 1");
        wait::until_true("the node record", LIMIT, || node.data_dir().join("node").exists());
        if is_stopped {
            assert!(node.process.terminate().success());
        }
        let mut logs = disk::files(&node.data_dir().join("log")).into_iter();
        let file = logs.find(|file| file.extension().is_some_and(|end| end == "log")).unwrap();
        let bytes = fs::read(&file).unwrap();
        let at = bytes.windows(8).position(|some| some == b"cut-here").unwrap();
        wait::until("the log's end to be recorded", LIMIT, || {
            let record = fs::read_to_string(node.data_dir().join("node")).ok()?;
            let offset = record.split_once(r#""offset":"#)?.1.split_once('}')?.0;
            offset.parse::<usize>().ok().filter(|offset| *offset > at)
        });
        node.process.kill();
        fs::write(file, &bytes[..at]).unwrap();
        for starts in 1..=2 {
            node.start_again();
            wait::until("it to refuse", LIMIT, || node.process.exit_status());
            assert_eq!(node.process.log().matches("was cut short").count(), starts);
        }
    }
}
