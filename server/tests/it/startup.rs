//! How the program starts, and its errors when it cannot.

use std::net::TcpListener;

use super::program::{Running, call, ringfort, run, until};

#[test]
fn a_misspelt_key_is_reported_with_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    std::fs::write(&file, "lisen = \"127.0.0.1:1\"\n").unwrap();
    let file = file.to_str().unwrap();
    let (status, output_text) = run(&["serve", "--config", file]);
    assert_eq!(status.code(), Some(1));
    let wanted = format!("ringfort: configuration file {file}: line 1: unknown field `lisen`");
    assert!(output_text.starts_with(&wanted), "{output_text}");
}

#[test]
fn a_port_in_use_is_reported_in_one_sentence() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let (status, output_text) =
        run(&["serve", "--listen", &address, "--data-dir", dir.path().to_str().unwrap()]);
    assert_eq!(status.code(), Some(1));
    assert!(
        output_text.contains(&format!("ringfort: cannot listen on {address}: ")),
        "{output_text}"
    );
}

#[test]
fn a_secret_on_the_command_line_is_not_echoed() {
    let (status, output_text) = run(&["serve", "--set", "requirepass2=hunter2"]);
    assert_eq!(status.code(), Some(1));
    assert!(output_text.contains("there is no setting 'requirepass2'"), "{output_text}");
    assert!(!output_text.contains("hunter2"), "{output_text}");
}

#[test]
fn a_node_needs_only_a_folder_and_keeps_its_data_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let port = test_support::ports::reserve();
    let listen = format!("127.0.0.1:{port}");
    let args = ["serve", "--listen", &listen, "--data-dir", dir.path().to_str().unwrap()];
    let write = |value: &str| {
        let mut node = Running::start(&args);
        let answer = until("answer", || call(port, "PING").ok());
        assert_eq!(answer, "+PONG");
        let before = call(port, "GET k").unwrap();
        assert_eq!(call(port, &format!("SET k {value}")).unwrap(), "+OK");
        node.signal(rustix::process::Signal::KILL);
        node.wait();
        before
    };
    assert_eq!(write("one"), "$-1");
    assert_eq!(write("two"), "$3\r\none");
    assert_eq!(write("three"), "$3\r\ntwo");
}

#[test]
#[cfg(target_os = "linux")]
fn a_service_listens_where_its_variable_says_and_tells_systemd_when_it_serves_and_stops() {
    let dir = tempfile::tempdir().unwrap();
    let (socket, port) = (dir.path().join("notify"), test_support::ports::reserve());
    let systemd = std::os::unix::net::UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(super::program::TIMEOUT)).unwrap();
    let told = || {
        let mut state = [0; 64];
        let length = systemd.recv(&mut state).unwrap();
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let mut command = ringfort(&[]);
    command.env("RINGFORT_LISTEN", format!("127.0.0.1:{port}"));
    command.current_dir(dir.path());
    let mut node = Running::spawn(command.env("NOTIFY_SOCKET", &socket));
    assert_eq!(told(), "READY=1");
    assert_eq!(call(port, "PING").unwrap(), "+PONG");
    assert!(call(port, "INFO server").unwrap().contains("process_supervised:systemd"));
    node.signal(rustix::process::Signal::TERM);
    assert_eq!(told(), "STOPPING=1");
    assert!(node.wait().success());
}

#[test]
fn the_log_is_json_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let listen = format!("127.0.0.1:{}", test_support::ports::reserve());
    let args = ["serve", "--listen", &listen, "--data-dir", dir.path().to_str().unwrap()];
    let node = Running::spawn(ringfort(&args).env("RINGFORT_LOG_FORMAT", "json"));
    let line = node.wait_for("ready: ");
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line["level"], "INFO");
    assert!(line["message"].as_str().unwrap().starts_with("ready: redis-cli"), "{line}");
    let output = ringfort(&args).env("RINGFORT_LOG_FORMAT", "xml").output().unwrap();
    let output_text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output_text, "ringfort: RINGFORT_LOG_FORMAT is text or json, not 'xml'\n");
}

#[test]
fn admin_names_the_address_that_does_not_answer() {
    let port = test_support::ports::reserve() + 10_000;
    let (status, output_text) = run(&["admin", "--node", &format!("127.0.0.1:{port}"), "status"]);
    assert_eq!(status.code(), Some(1));
    let wanted = format!("ringfort: 127.0.0.1:{port} is unreachable: Connection refused");
    assert!(output_text.starts_with(&wanted), "{output_text}");
}

#[test]
fn admin_ring_works_without_a_node() {
    let (status, output_text) = run(&["admin", "ring", "--shards", "3", "--to", "4"]);
    assert!(status.success(), "{output_text}");
    assert!(output_text.contains("slots would move in"), "{output_text}");
    let output = ringfort(&["admin", "--json", "ring", "--shards", "2"]).output().unwrap();
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let slots = json["shards"].as_array().unwrap().iter().map(|s| s["slots"].as_u64().unwrap());
    assert_eq!(slots.sum::<u64>(), 16_384);
}

#[test]
fn settings_of_config_rewrite_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (file, port) = (dir.path().join("ringfort.toml"), test_support::ports::reserve());
    let data = dir.path().join("data");
    let text = format!(
        "# mine\nlisten = \"127.0.0.1:{port}\"\ndata-dir = {data:?}\n\n[settings]\ntimeout = 5 # s\n"
    );
    std::fs::write(&file, &text).unwrap();
    let args = ["serve", "--config", file.to_str().unwrap()];
    let node = Running::start(&args);
    node.wait_for("ready: ");
    assert_eq!(call(port, "CONFIG SET timeout 7 maxclients 77").unwrap(), "+OK");
    assert_eq!(call(port, "CONFIG REWRITE").unwrap(), "+OK");
    drop(node);
    let expected = text.replace("timeout = 5 # s\n", "timeout = 7 # s\nmaxclients = 77\n");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), expected);
    let node = Running::start(&args);
    node.wait_for("ready: ");
    assert_eq!(call(port, "CONFIG GET maxclients").unwrap(), "*2\r\n$10\r\nmaxclients\r\n$2\r\n77");
}
